#!/usr/bin/env node
// The entry point of the command `kommander`. It checks the version of Node.js first, so that users
// of an old version see what to do instead of a syntax error. A server handles signals from the
// start.

import { takeSignals } from './serve/signals.ts';

const nodeVersionMin = [22, 18] as const;

function isSupported(version: string): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  const [majorMin, minorMin] = nodeVersionMin;
  return major > majorMin || (major === majorMin && minor >= minorMin);
}

if (process.argv[2] === 'serve') takeSignals();

if (isSupported(process.versions.node)) {
  const { runCommandLine } = await import('../cli/command-line.ts');
  await runCommandLine(process.argv, import.meta.filename);
  // Freezing has loaded the application's modules, whose timers would keep the process alive.
  if (process.argv[2] === 'freeze') process.stdout.write('', () => process.exit());
} else {
  process.stderr.write(
    `kommander needs Node.js ${nodeVersionMin.join('.')} or newer; this is ${process.versions.node} (${process.execPath})\n`,
  );
  process.exitCode = 1;
}
