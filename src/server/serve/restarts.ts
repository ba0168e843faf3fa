// The parent process of `kommander serve FILE --watch`: it restarts the node after each edit of a
// module. `node --watch` cannot do that job, because on Windows it kills its child, which would
// then run its earlier commands again with the edited code.

import { watchFile } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { sleep } from '../../base/sleep.ts';
import { forkNode, inputEnd, type NodeChild } from '../../supervisor/index.ts';
import { systemClock as clock } from '../../time/system-clock.ts';
import type { ServeOptions } from '../options/serve.ts';
import { onOtherSignals, waitForStop } from './signals.ts';

/** Set for the process that is restarted. */
const watchedVariable = '_KOMMANDER_WATCHED';
/** Milliseconds between two looks at a file. Those of packages are many, and seldom change. */
const pollMs = { own: 200, installed: 3_000 } as const;

const notice =
  'An edit takes effect at once, without a new version. Production needs one for every change of a command, which `kommander freeze` makes: replicas and restarts run the stored commands again, and must get the same results.';

type Say = (line: string) => void;

/** Returns only in the watched child. The parent runs this command line until it is stopped. */
export async function enterWatch(options: ServeOptions, file: string, say: Say): Promise<void> {
  if (process.env[watchedVariable] === undefined)
    process.exit(await keepRestarting(options, file, say));
  // The report of a module fails once the parent is gone, which must not end the shutdown.
  process.on('error', () => {});
}

/** @returns the exit code */
async function keepRestarting(options: ServeOptions, file: string, say: Say): Promise<number> {
  say(notice);
  let edited = Promise.withResolvers<void>();
  const watch = fileWatcher(() => edited.resolve());
  watch(resolve(options.machines ?? ''));
  // With this variable, Node.js reports each module that it loads, as it does to `node --watch`.
  const env = { ...process.env, [watchedVariable]: '1', WATCH_REPORT_DEPENDENCIES: '1' };
  const onMessage = (message: unknown): void => modulesIn(message).forEach(watch);
  const start = (): NodeChild =>
    forkNode({ clock, file, args: process.argv.slice(2), env, onMessage });
  let isStopping = false;
  const stopped = waitForStop(clock, options.stopWithParent && inputEnd()).then(() => {
    isStopping = true;
  });
  let child = start();
  process.on('exit', () => child.kill('SIGKILL'));
  onOtherSignals((signal) => signal === 'SIGHUP' && child.kill(signal));
  for (;;) {
    const due = Promise.race([edited.promise, stopped]);
    const early = await Promise.race([child.exited, due]);
    child.stop();
    const { code, reason } = await child.exited;
    if (code !== 0 && (await child.ready))
      say('The node did not shut down gracefully: its next start replays its latest commands.');
    if (early) say(`The node has ended (${reason}). It starts again after the next edit.`);
    await due;
    // Files that were saved together cause one restart.
    await sleep(clock, isStopping ? 0 : pollMs.own);
    if (isStopping) return early ? 0 : code;
    say('Restarting after an edit.');
    edited = Promise.withResolvers();
    child = start();
  }
}

/**
 * Returns the function that adds a file. Polling follows a path alike on all platforms, also when
 * an editor replaces the file, or a build its folder.
 */
function fileWatcher(onEdit: () => void): (path: string) => void {
  const paths = new Set<string>();
  return (path) => {
    if (paths.has(path)) return;
    paths.add(path);
    const interval = path.includes('node_modules') ? pollMs.installed : pollMs.own;
    watchFile(path, { interval }, (now, before) => {
      // A missing file is reported once without having changed.
      if (now.nlink > 0 || before.nlink > 0) onEdit();
    });
  };
}

function modulesIn(message: unknown): string[] {
  const report = Object(message) as Partial<Record<'watch:import' | 'watch:require', string[]>>;
  const urls = (report['watch:import'] ?? []).filter((url) => url.startsWith('file:'));
  // A CommonJS module that another one exports again may be reported as null.
  const required = (report['watch:require'] ?? []).filter(Boolean);
  return [...urls.map((url) => fileURLToPath(url)), ...required];
}
