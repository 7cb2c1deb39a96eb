/**
 * Build of `dist/`: the client and its hooks as ES and CommonJS modules, with types. An argument
 * names another folder.
 */

import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';

import { buildSync } from 'esbuild';

const folder = import.meta.dirname;
const dist = join(folder, process.argv[2] ?? 'dist');
const types = join(dist, 'types');

rmSync(dist, { recursive: true, force: true });
buildSync({
  absWorkingDir: folder,
  entryPoints: ['src/index.ts'],
  bundle: true,
  minify: true,
  // Members that begin with _ are internal.
  mangleProps: /^_/,
  format: 'esm',
  target: 'es2022',
  outfile: join(dist, 'switchboard.js'),
});

// The CommonJS module differs only in its exports.
const module = readFileSync(join(dist, 'switchboard.js'), 'utf8');
const commonJs = module.replace(/export\{(.*)\};\s*$/, (_, /** @type {string} */ names) =>
  names.replace(/([^,\s]+) as ([^,]+),?/g, 'exports.$2=$1;'),
);
writeFileSync(join(dist, 'switchboard.cjs'), `"use strict";${commonJs}\n`);

// The hooks import only types from the client, so an application has one copy of it.
for (const [format, name] of /** @type {const} */ ([['esm', 'react.js'], ['cjs', 'react.cjs']])) {
  buildSync({
    absWorkingDir: folder,
    entryPoints: ['src/react.ts'],
    minify: true,
    format,
    target: 'es2022',
    outfile: join(dist, name),
  });
}

const compiler = createRequire(import.meta.url).resolve('typescript/bin/tsc');
const project = join(folder, 'tsconfig.build.json');
execFileSync(process.execPath, [compiler, '-p', project, '--outDir', types], { stdio: 'inherit' });

/** Modules that the public types refer to. */
const PUBLIC = ['client', 'emitter', 'errors', 'events', 'index', 'react', 'subscription', 'types'];

// In CommonJS projects TypeScript reads only declarations that end with .cts.
for (const file of readdirSync(types)) {
  const path = join(types, file);
  if (PUBLIC.includes(file.replace('.d.ts', ''))) {
    const text = readFileSync(path, 'utf8').replace(/(from '\.\/[^']+)\.js'/g, "$1.cjs'");
    writeFileSync(path.replace('.d.ts', '.d.cts'), text);
  } else {
    rmSync(path);
  }
}
