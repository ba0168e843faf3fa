// The public `startNodes`: several nodes on this host, each in a process that runs a module of
// the application. `node-main.ts` is the program of those processes.

import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseEndpoint } from '../base/endpoint.ts';
import { invalidOption, KommanderError } from '../base/errors.ts';
import {
  aName,
  aPath,
  checkGiven,
  type OptionTable,
  settingsOf,
  timerMsMax,
} from '../base/option-table.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { checkMembers, nodeOptionTable } from '../node/shared/options.ts';
import { ownNodeOptions } from '../node/shared/own-options.ts';
import type { NodeId } from '../ports/node-id.ts';
import { threadProgram } from '../ports/thread-program.ts';
import type { NodeCount, Position } from '../supervisor/index.ts';
import { systemClock } from '../time/system-clock.ts';
import { inCluster, standardErrorLog } from './defaults.ts';

const sharedNames = [
  'members',
  'join',
  'bootstrapExpect',
  'listen',
  'advertise',
  'host',
  'memoryBytesMax',
] as const;

/** The options of `openNode` that `startNodes` derives for each node. */
export interface DerivedOptions
  extends Pick<NodeOptions, 'nodeId' | 'joinTimeoutMs'>,
    Partial<Pick<NodeOptions, (typeof sharedNames)[number]>> {
  readonly data: string;
}

/** The options of the first node, with the directory of all nodes as `data`. */
export interface StartNodesOptions extends Omit<DerivedOptions, 'joinTimeoutMs'> {
  /** The module that each process imports. It exports a `NodeMain` as `main`. */
  readonly module: URL | string;
  /** 1 to 256, or `'cores'` for as many as this process may use. */
  readonly nodes: NodeCount;
  /** Hears of restarts and failures of the processes. Default: standard error. */
  readonly logger?: NodeOptions['logger'];
}

/**
 * Opens one node with `options` and those of your own, and starts what belongs to it. The result is
 * closed when the process has to end.
 */
export type NodeMain = (
  options: DerivedOptions,
  position: Position,
) => Promise<{ close(): unknown }>;

/** What `startNodes` returns: the nodes of this host, each in a process of its own. */
export interface NodeProcesses extends AsyncDisposable {
  readonly nodeIds: readonly NodeId[];
  /**
   * Resolves when `close` has ended all processes. Rejects with PROCESS_FAILED if a node could not
   * be kept running or did not close in order; the others have ended then too.
   */
  readonly closed: Promise<void>;
  /** Closes all nodes. @returns `closed` */
  close(): Promise<void>;
}

/**
 * Starts [one node per core](docs/operate/deploy.md#one-node-per-core), or another number of them.
 * A process that crashes is started again, and all end with this process. Resolves when `NodeMain`
 * has resolved in each; all nodes but the first wait for their cluster without a time limit.
 *
 * @throws INVALID_OPTION, MISSING_DEPENDENCY, PROCESS_FAILED
 */
export async function startNodes(options: StartNodesOptions): Promise<NodeProcesses> {
  const processes = await import('../supervisor/index.ts');
  if (processes.ownPosition(process.env) !== undefined)
    throw invalidOption('module', 'calls startNodes itself: make that call in another module');
  const { module, nodes, logger, ...given } = checked(options, processes.nodeCountMax);
  const { listen } = inCluster(given.nodeId, given);
  parseEndpoint(listen, { option: 'listen' });
  const listed = given.members && checkMembers(given.members).get(given.nodeId);
  const advertise = given.advertise ?? listed ?? listen;
  const first = { ...given, listen, advertise, data: resolve(given.data) };
  const positions = processes.positionsOf(nodes);
  processes.checkDirectories(first.data, first.nodeId, positions.length);
  const file = threadProgram({
    callerUrl: import.meta.url,
    caller: 'open/nodes',
    program: 'open/node-main',
    feature: 'startNodes',
    alternative: 'start each node yourself',
  });
  const url = String(module).startsWith('file:') ? module : pathToFileURL(String(module));
  const starts = positions.map((position) => {
    const own = { ...processes.hostOptionsAt(first, position), joinTimeoutMs: timerMsMax };
    const env = { ...process.env, ...processes.positionVariable(position) };
    const child = { clock: systemClock, file, args: [String(url), JSON.stringify(own)], env };
    return [own.nodeId, () => processes.forkNode(child)] as const;
  });
  const observer = logger ?? standardErrorLog(first.nodeId);
  const supervisor = processes.superviseNodes({ clock: systemClock, observer }, new Map(starts));
  const closed = supervisor.ended.then((failure) => {
    if (failure === undefined) return;
    const { nodeId, reason } = failure;
    throw new KommanderError(
      `the process of node "${nodeId}" has ended with ${reason}, so all nodes were stopped; see its standard error`,
      { code: 'PROCESS_FAILED', details: { nodeId, reason } },
    );
  });
  if (!(await supervisor.ready)) await closed;
  const close = (): Promise<void> => {
    supervisor.stop();
    return closed;
  };
  return { nodeIds: starts.map(([nodeId]) => nodeId), closed, close, [Symbol.asyncDispose]: close };
}

/** @throws INVALID_OPTION */
function checked(options: StartNodesOptions, countMax: number): StartNodesOptions {
  const required: OptionTable<Pick<StartNodesOptions, 'module' | 'nodes' | 'nodeId' | 'data'>> = {
    module: {
      expected: "a path, or a file URL such as new URL('./node.js', import.meta.url)",
      accepts: (value) => value instanceof URL || (typeof value === 'string' && value !== ''),
      isRequired: true,
    },
    nodes: {
      expected: `an integer from 1 to ${countMax}, or 'cores'`,
      accepts: (value) =>
        value === 'cores' ||
        (Number.isInteger(value) && Number(value) >= 1 && Number(value) <= countMax),
      isRequired: true,
    },
    nodeId: { ...aName, isRequired: true },
    data: { ...aPath('the path of the directory of all nodes'), isRequired: true },
  };
  const own = ownNodeOptions(options, Object.keys(required));
  const { module, nodes, nodeId, data, ...others } = own;
  settingsOf(required, { module, nodes, nodeId, data });
  const names = [...sharedNames, 'logger'] as const;
  checkGiven(Object.fromEntries(names.map((name) => [name, nodeOptionTable[name]])), others);
  return own;
}
