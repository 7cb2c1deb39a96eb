import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import tseslint from 'typescript-eslint';

export default defineConfig(
  { ignores: ['public'] },
  js.configs.recommended,
  tseslint.configs.strict,
  // The compiler knows which names exist.
  { rules: { 'no-undef': 'off' } },
);
