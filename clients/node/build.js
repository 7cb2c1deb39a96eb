/**
 * Writes `dist` for the package: the declarations, and CommonJS for loaders that can't require an
 * ES module, such as Jest. Node itself takes `src` for both `import` and `require`, so a program
 * has one copy of each class. Both kinds of TypeScript files can import CommonJS declarations.
 */
import { execFileSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const tsc = createRequire(import.meta.url).resolve('typescript/bin/tsc');
rmSync('dist', { recursive: true, force: true });
execFileSync(process.execPath, [tsc, '--project', 'tsconfig.build.json'], { stdio: 'inherit' });
writeFileSync('dist/package.json', '{ "type": "commonjs", "sideEffects": false }\n');
