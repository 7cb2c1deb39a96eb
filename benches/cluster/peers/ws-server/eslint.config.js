import js from '@eslint/js';

// The compiler knows which names exist.
export default [js.configs.recommended, { rules: { 'no-undef': 'off' } }];
