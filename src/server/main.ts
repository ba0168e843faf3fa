#!/usr/bin/env node
// The entry point of the command `kommander`. It checks the version of Node.js first, so that users
// of an old version see what to do instead of a syntax error. A server handles signals from the
// start. For a module of a project, the project's own copy of the package runs the command.

import { pathToFileURL } from 'node:url';
import { oldNodeText, releaseVersion } from '../base/release.ts';
import { importOwn } from './own-modules.ts';
import { takeSignals, yieldSignals } from './serve/signals.ts';

/** The commands that load modules of the application. */
const withModules = ['freeze', 'serve'];

/**
 * Runs the project's own copy of the package, if there is one. It runs in this process, so that a
 * supervisor keeps the same process id, signals and limits.
 */
async function tryHandOver(): Promise<boolean> {
  if (!process.argv.some((word) => withModules.includes(word))) return false;
  const { copyToRun } = await importOwn(() => import('./project-copy.ts'));
  const copy = copyToRun(process.argv.slice(2), process.env);
  if (copy === undefined) return false;
  if (copy.command === 'serve' && copy.release !== releaseVersion) {
    const log = (await import('./serve/log.ts')).openLog({ level: 'info', fields: {} });
    const fields = { release: copy.release, folder: copy.folder, installed: releaseVersion };
    log.observer({ level: 'info', name: 'project-release-runs', fields });
    log.flushNow();
  }
  yieldSignals();
  await import(pathToFileURL(copy.entryFile).href);
  return true;
}

if (process.argv[2] === 'serve') takeSignals();

const refusal = oldNodeText(process.versions.node);
if (refusal !== undefined) {
  process.stderr.write(`${refusal} (${process.execPath})\n`);
  process.exitCode = 1;
} else if (!(await tryHandOver())) {
  const { runCommandLine } = await importOwn(() => import('../cli/command-line.ts'));
  await runCommandLine(process.argv, import.meta.filename);
  // After `freeze` or `serve --check`, timers of the application would keep the process alive.
  if (withModules.includes(process.argv[2] ?? '')) process.stdout.write('', () => process.exit());
}
