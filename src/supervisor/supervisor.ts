// Keeps the node processes of one host running. A node that crashes is started again, and one
// that was removed from its cluster is left out. If a node cannot run, all stop, so that the
// service manager sees a failure instead of a host that silently lacks some replicas.

import { doubled } from '../base/backoff.ts';
import { isSystemError } from '../base/thrown.ts';
import type { Clock } from '../ports/clock.ts';
import type { NodeId } from '../ports/node-id.ts';
import type { Observer } from '../ports/observer.ts';
import type { NodeChild, NodeExit } from './child.ts';

/** The exit codes of permanent failures, which a restart would not fix. */
export const lastingExitCodes = {
  usage: 2,
  removed: 3,
  /** The stored state does not fit into the memory. */
  tooLarge: 4,
} as const;

/** The most consecutive restarts of one node, with exponential backoff. */
const restartsMax = 6;
const firstPauseMs = 250;
/** Milliseconds after which a node counts as recovered. */
const steadyMs = 60_000;

interface NodeFailure extends NodeExit {
  readonly nodeId: NodeId;
}

interface Supervisor {
  /** Resolves with true when all nodes have taken requests, or with false if they end before. */
  readonly ready: Promise<boolean>;
  /** Resolves when all processes have ended, with the first failure that made them end. */
  readonly ended: Promise<NodeFailure | undefined>;
  /** Idempotent. */
  stop(): void;
  /** Sends a signal to all nodes that run. */
  kill(signal: NodeJS.Signals): void;
}

/** @param starts for each node, the function that starts its process */
export function superviseNodes(
  { clock, observer }: { readonly clock: Clock; readonly observer: Observer },
  starts: ReadonlyMap<NodeId, () => NodeChild>,
): Supervisor {
  const children = new Map<NodeId, NodeChild>();
  const unready = new Set(starts.keys());
  const ready = Promise.withResolvers<boolean>();
  const stopping = Promise.withResolvers<void>();
  const alive = clock.keepAlive?.();
  let isStopping = false;
  let removedCount = 0;
  let failure: NodeFailure | undefined;

  function stop(): void {
    if (isStopping) return;
    isStopping = true;
    stopping.resolve();
    for (const child of children.values()) child.stop();
  }

  function noteReady(nodeId: NodeId): void {
    unready.delete(nodeId);
    if (unready.size === 0 && !isStopping) ready.resolve(true);
  }

  async function keepRunning(nodeId: NodeId, start: () => NodeChild): Promise<void> {
    for (let restarts = 0; !isStopping; restarts++) {
      const child = startChild(start);
      children.set(nodeId, child);
      observer({
        level: 'info',
        name: 'node-process-started',
        fields: { node: nodeId, pid: child.pid },
      });
      const readyMs = (await child.ready) ? clock.monotonicMs() : Infinity;
      if (readyMs < Infinity) noteReady(nodeId);
      const exit = await child.exited;
      if (isStopping && exit.code === 0) return;
      const fields = { node: nodeId, reason: exit.reason };
      if (exit.code === lastingExitCodes.removed && ++removedCount < starts.size) {
        observer({ level: 'warn', name: 'node-left-out', fields });
        return noteReady(nodeId);
      }
      if (clock.monotonicMs() - readyMs >= steadyMs) restarts = 0;
      const isLasting = Object.values<number>(lastingExitCodes).includes(exit.code);
      if (isStopping || isLasting || unready.has(nodeId) || restarts === restartsMax) {
        observer({ level: 'error', name: 'node-process-failed', fields });
        failure ??= { ...exit, nodeId };
        return stop();
      }
      observer({ level: 'warn', name: 'node-restarting', fields });
      await new Promise<void>((resolve) => {
        clock.setTimer(doubled(firstPauseMs, restarts), resolve);
        void stopping.promise.then(resolve);
      });
    }
  }

  const running = [...starts].map(([nodeId, start]) => keepRunning(nodeId, start));
  return {
    ready: ready.promise,
    ended: Promise.all(running).then(() => {
      alive?.cancel();
      ready.resolve(false);
      return failure;
    }),
    stop,
    kill(signal) {
      for (const child of children.values()) child.kill(signal);
    },
  };
}

/** Node.js reports some failures to start a process as events, but throws ENOMEM and others. */
function startChild(start: () => NodeChild): NodeChild {
  try {
    return start();
  } catch (error) {
    if (!isSystemError(error)) throw error;
    const exited = Promise.resolve({ code: 1, reason: error.message });
    return { pid: undefined, ready: Promise.resolve(false), exited, stop() {}, kill() {} };
  }
}
