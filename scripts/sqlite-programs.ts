// Bundles each program of `src/sqlite/programs` into a string, which a node gives to a child
// process or a thread. A file would be missing once an application is bundled, and a bundler may
// rewrite a function so that its own text needs the bundler's helpers.

import assert from 'node:assert/strict';
import { buildSync } from 'esbuild';

export const programsFile = 'src/sqlite/generated/programs.ts';

/** A program is an argument of its process, and a command line on Windows has 32,767 characters. */
const charsMax = 24_000;

export function programTexts(root: string): string {
  const constants = ['disk', 'export', 'migration', 'reader'].map((name) => {
    const { outputFiles } = buildSync({
      absWorkingDir: root,
      entryPoints: [`src/sqlite/programs/${name}.ts`],
      bundle: true,
      write: false,
      platform: 'node',
      format: 'cjs',
      target: 'node26',
      minifyWhitespace: true,
    });
    const text = JSON.stringify(outputFiles[0]?.text);
    assert.ok(text.length <= charsMax, `the program ${name} imports too much`);
    return `export const ${name}Program: string = ${text};\n`;
  });
  const head = '// Generated from src/sqlite/programs by `npm run generate`. Do not edit.\n';
  return [head, ...constants].join('\n');
}
