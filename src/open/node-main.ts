// The program of a process of `startNodes`. It runs the application's module, and closes what that
// has opened when its parent or a signal asks for the end.

import { must } from '../base/assert.ts';
import { invalidOption, isKommanderError } from '../base/errors.ts';
import { printToConsole } from '../base/standard-error.ts';
import { exitProcess } from '../ports/thread-pool.ts';
import { announceReady, inputEnd, lastingExitCodes, ownPosition } from '../supervisor/index.ts';
import { systemClock } from '../time/system-clock.ts';
import type { DerivedOptions, NodeMain } from './nodes.ts';

const [, , url = '', json = ''] = process.argv;
const options = JSON.parse(json) as DerivedOptions;

const stopped = new Promise<void>((resolve) => {
  void inputEnd().then(() => resolve());
  for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => resolve());
});

try {
  // A start that waits for other nodes has acknowledged nothing, and need not be awaited.
  const opened = await Promise.race([open(), stopped]);
  if (opened) {
    announceReady();
    await stopped;
    await opened.close();
  }
  await exitProcess(systemClock, 0);
} catch (error) {
  printToConsole('error', `kommander ${options.nodeId}`, error);
  await exitProcess(systemClock, exitCodeOf(error));
}

async function open(): ReturnType<NodeMain> {
  const { main } = (await import(url)) as { main?: NodeMain };
  const position = must(ownPosition(process.env), 'startNodes tells the position');
  const opened = typeof main === 'function' ? await main(options, position) : undefined;
  if (typeof opened?.close === 'function') return opened;
  throw invalidOption(
    'module',
    'must export a function main that returns the open node, or something else with close()',
  );
}

function exitCodeOf(error: unknown): number {
  if (isKommanderError(error, 'NODE_REMOVED')) return lastingExitCodes.removed;
  if (isKommanderError(error, 'MEMORY_FULL')) return lastingExitCodes.tooLarge;
  return isKommanderError(error, 'INVALID_OPTION') ? lastingExitCodes.usage : 1;
}
