// `kommander serve --nodes`: this process runs no node. It starts its own command line once for
// each node, and passes signals and exit codes on.

import { dirname } from 'node:path';
import {
  checkDirectories,
  forkNode,
  inputEnd,
  positionsOf,
  positionVariable,
  superviseNodes,
} from '../../supervisor/index.ts';
import { systemClock as clock } from '../../time/system-clock.ts';
import { type OptionSources, readServeOptions, type ServeOptions } from '../options/serve.ts';
import { openLog } from './log.ts';
import { onOtherSignals, waitForStop } from './signals.ts';

/** A node of this host, and the environment of its process. */
interface PlannedNode {
  readonly options: ServeOptions;
  readonly env: NodeJS.ProcessEnv;
}

/**
 * The nodes that the options ask for, as each of them will read its options.
 *
 * @throws INVALID_OPTION
 */
export function plannedNodes(first: ServeOptions, sources: OptionSources): PlannedNode[] {
  const positions = positionsOf(first.nodes ?? 1);
  if (first.data !== undefined)
    checkDirectories(dirname(first.data), first.nodeId, positions.length);
  return positions.map((position) => {
    const env = { ...sources.environment, ...positionVariable(position) };
    return { env, options: readServeOptions({ ...sources, environment: env }) };
  });
}

/** Runs until all nodes have ended. @returns the exit code of the first that failed, or 0 */
export async function runNodes(
  first: ServeOptions,
  nodes: readonly PlannedNode[],
  file: string,
): Promise<number> {
  const log = openLog({ level: first.logLevel, fields: {} });
  const args = process.argv.slice(2);
  const supervisor = superviseNodes(
    { clock, observer: log.observer },
    new Map(
      nodes.map(({ options, env }) => [options.nodeId, () => forkNode({ clock, file, args, env })]),
    ),
  );
  process.on('exit', () => supervisor.kill('SIGKILL'));
  onOtherSignals((signal) => signal === 'SIGHUP' && supervisor.kill(signal));
  void waitForStop(clock, first.stopWithParent && inputEnd()).then(() => supervisor.stop());
  const failure = await supervisor.ended;
  log.flushNow();
  return failure?.code ?? 0;
}
