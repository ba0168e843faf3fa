// The demo's cluster: starts, kills, restarts and stops its processes, and asks them for their
// status twice a second to see which node leads which partition and whether all are healthy.

import { isKommanderError } from '../../base/errors.ts';
import type { StatusJson } from '../../http/operators/json/status.ts';
import { callRoute } from '../remote/requests.ts';
import { targetAt } from '../remote/target.ts';
import { pause, waitUntil } from '../remote/waiting.ts';
import type { Wire } from '../remote/wire.ts';
import { ErrorOfLines } from '../terminal/failure.ts';
import { LeaderTracker } from './leader-tracker.ts';
import { NodeProcess, type NodeProcessOptions } from './node-process.ts';

const pollMs = 500;
const statusMsMax = 2_000;
/** Entries that a follower may be behind and still count as caught up. */
const lagEntriesMax = 2_000;

export class Cluster {
  readonly nodes: readonly NodeProcess[];
  readonly leaders: LeaderTracker = new LeaderTracker();
  readonly #statuses = new Map<NodeProcess, Wire<StatusJson>>();
  readonly #polling = new AbortController();
  #pollLoop: Promise<void> = Promise.resolve();

  constructor(options: readonly NodeProcessOptions[]) {
    this.nodes = options.map((each) => new NodeProcess(each));
  }

  /** Starts the first `count` nodes, which form the cluster, and the polling. */
  async start(count: number): Promise<void> {
    const first = this.nodes.slice(0, count);
    for (const node of first) node.phase = 'member';
    await Promise.all(first.map((node) => node.start()));
    this.#pollLoop = this.#poll(this.#polling.signal);
  }

  /** The last status of the node, while it runs. */
  viewOf(node: NodeProcess): Wire<StatusJson> | undefined {
    return node.state === 'running' ? this.#statuses.get(node) : undefined;
  }

  /** Nodes that run, as far as the demo knows. */
  runningNodes(): readonly NodeProcess[] {
    return this.nodes.filter((node) => node.state === 'running');
  }

  /** The members that run. */
  runningMembers(): readonly NodeProcess[] {
    return this.runningNodes().filter(({ phase }) => phase === 'member');
  }

  /**
   * Every member runs, and each of its replicas knows its leader, agrees with the others about it,
   * and has caught up.
   */
  isHealthy(): boolean {
    const views = this.nodes
      .filter(({ phase }) => phase === 'member')
      .map((node) => this.viewOf(node));
    const [first] = views;
    if (first === undefined || first.partitions.length === 0) return false;
    return first.partitions.every((_, at) => {
      const replicas = views
        .map((view) => view?.partitions[at])
        .filter((replica) => replica?.hasReplica !== false);
      const leaders = new Set(replicas.map((replica) => replica?.leader ?? undefined));
      const applied = replicas.map((replica) => replica?.lastApplied ?? Number.NEGATIVE_INFINITY);
      const isAgreed = leaders.size === 1 && !leaders.has(undefined);
      return isAgreed && Math.max(...applied) - Math.min(...applied) <= lagEntriesMax;
    });
  }

  /**
   * Resolves as soon as the cluster is healthy, or with false after `waitMs` or when `signal`
   * fires.
   */
  becomesHealthy(waitMs: number, signal?: AbortSignal): Promise<boolean> {
    return waitUntil(() => this.isHealthy(), { waitMs, pollMs: 100, signal });
  }

  /** A node that leads at least one partition, drawn by `draw` from those that do. */
  leadingNode(draw: (bound: number) => number): NodeProcess | undefined {
    const leading = this.runningNodes().filter(
      (node) => this.leaders.ledBy(node.nodeId).length > 0,
    );
    return leading.length === 0 ? undefined : leading[draw(leading.length)];
  }

  async kill(node: NodeProcess): Promise<void> {
    this.#statuses.delete(node);
    await node.kill();
  }

  /** Stops every node and the polling. Idempotent. */
  async stop(): Promise<void> {
    this.#polling.abort();
    await this.#pollLoop;
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async #poll(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await Promise.all(this.runningNodes().map((node) => this.#fetchStatus(node)));
      await pause(pollMs, signal);
    }
  }

  async #fetchStatus(node: NodeProcess): Promise<void> {
    const signal = AbortSignal.timeout(statusMsMax);
    try {
      const view = await callRoute<StatusJson>(targetAt(node.url), '/v1/status', { signal });
      this.#statuses.set(node, view);
      for (const { partition, role, term } of view.partitions) {
        if (role === 'leader') this.leaders.observe(partition, term, node.nodeId);
      }
    } catch (error) {
      if (!isKommanderError(error) && !signal.aborted) throw error;
      this.#statuses.delete(node);
    }
  }
}

/**
 * @throws NO_LEADER the cluster did not become healthy; the message has the end of every node's log
 */
export async function mustBecomeHealthy(
  cluster: Cluster,
  waitMs: number,
  signal: AbortSignal,
): Promise<void> {
  if (await cluster.becomesHealthy(waitMs, signal)) return;
  const logs = cluster.nodes.map((node) => `--- ${node.logFile}\n${node.logTail()}`).join('\n');
  throw new ErrorOfLines(`the cluster is not healthy after ${waitMs} ms:\n${logs}`, {
    code: 'NO_LEADER',
  });
}
