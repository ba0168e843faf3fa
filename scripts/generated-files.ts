// Writes the files that are made from others: `node scripts/generated-files.ts [--check] [PREFIX]`.
// With `--check` it writes nothing and says which files are out of date; PREFIX limits it to paths
// that begin so.

import { spawnSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { build, fail, nodePath, note, root, tool } from './bootstrap.mjs';
import { errorsReference } from './errors-reference.ts';
import { metricsPage, metricsReference } from './metrics-reference.ts';
import { namesReference } from './names-reference/pages.ts';
import { optionTableFiles } from './option-tables.ts';
import { optionsPage, optionsReference } from './options-reference.ts';
import { programsFile, programTexts } from './sqlite-programs.ts';

const args = process.argv.slice(2);
const isCheck = args.includes('--check');
const prefix = args.find((arg) => !arg.startsWith('--')) ?? '';

const stale = renew(generatedFiles());
// These pages are made from what the compiler writes, and it needs the generated sources.
build();
stale.push(...renew(namesReference(root)));
if (isCheck && stale.length > 0) fail(`out of date: ${stale.join(', ')}: run "npm run fix"`);
if (isCheck) note('generated files are up to date');

/** The files under `prefix` that were out of date. Without `--check`, it writes them. */
function renew(files: Iterable<readonly [string, string]>): string[] {
  const outdated = [...files].filter(([file, text]) => {
    const target = path.join(root, file);
    if (!file.startsWith(prefix)) return false;
    return !existsSync(target) || readFileSync(target, 'utf8') !== text;
  });
  for (const [file, text] of isCheck ? [] : outdated) {
    mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    writeFileSync(path.join(root, file), text);
    note(`wrote ${file}`);
  }
  return outdated.map(([file]) => file);
}

/** Path and text of the generated files that need no build. */
function generatedFiles(): Map<string, string> {
  const files = new Map([
    ['docs/reference/errors.md', errorsReference()],
    [metricsPage, metricsReference()],
    [optionsPage, optionsReference()],
    [programsFile, programTexts(root)],
    ...optionTableFiles(),
  ]);
  if ('src/transport/generated'.startsWith(prefix) || prefix.startsWith('src/')) {
    for (const [file, text] of wireCode()) files.set(file, text);
  }
  return files;
}

/** TypeScript made of `proto/`, as `buf.gen.yaml` says. */
function wireCode(): Map<string, string> {
  const folder = mkdtempSync(path.join(tmpdir(), 'kommander-generated-'));
  try {
    const { status, stdout, stderr } = spawnSync(
      nodePath(),
      [tool('@bufbuild/buf', 'buf'), 'generate', '--output', folder],
      { cwd: root, encoding: 'utf8' },
    );
    if (status !== 0) fail(`buf generate failed:\n${stdout}${stderr}`);
    return new Map(
      readdirSync(folder, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile())
        .map((entry) => path.join(entry.parentPath, entry.name))
        .map((file) => [path.relative(folder, file), readFileSync(file, 'utf8')]),
    );
  } finally {
    rmSync(folder, { recursive: true });
  }
}
