// The replica "a" of one partition, with just what the comparison reads and writes. Nothing runs by
// itself and no peer is called, so a test gives it outcomes, answers and verdicts in any order.

import { recordOutcomes } from '../../src/node/replica/divergence/outcome-history.ts';
import { verdictTopic } from '../../src/node/replica/divergence/verdicts.ts';
import type { Replicas } from '../../src/node/replica/state/context.ts';
import { newComparisons } from '../../src/node/replica/state/divergence.ts';
import { newNodeOutcomes, newOutcomes } from '../../src/node/replica/state/outcomes.ts';
import type { Partition } from '../../src/node/replica/state/partition.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import type { CommittedEntry } from '../../src/ports/state-machine.ts';
import { Role } from '../../src/raft/types.ts';
import { instanceKey } from '../../src/services/machine.ts';
import { markBits, statuses } from '../../src/services/service/outcome-hashes.ts';
import { type VirtualClock, virtualClock } from '../../src/testing/virtual-clock.ts';

export const { success, refusal, bug, unknown } = statuses;
export const { told, misfit } = markBits;
/** A bit of the hash of a command's effects. */
export const otherEffects = 16;

/** The outcome of the command at an index. */
export type Hashed = readonly [index: number, mark: number, result?: number, term?: number];

export interface ComparedReplica {
  readonly replicas: Replicas;
  readonly partition: Partition;
  readonly clock: VirtualClock;
  readonly events: ObservedEvent[];
  /** What it has stored, by key. */
  readonly meta: Map<string, Uint8Array>;
  /** Applies commands, by default of term 1. @returns as `recordOutcomes` */
  apply(...outcomes: Hashed[]): number | undefined;
  /** @param groups such as `ab c`, for two equal states and a third */
  hear(index: number, groups: string): void;
  remove(nodeId: string): void;
}

/** @param members one letter for each, all of them voters that are in contact */
export function comparedReplica(members = 'abc'): ComparedReplica {
  const replicaIds = new Map(Array.from(members).map((nodeId, at) => [nodeId, at + 1]));
  const nodeIds = new Map([...replicaIds].map(([nodeId, id]) => [id, nodeId]));
  const progress = new Map([...replicaIds.values()].map((id) => [id, {}]));
  const confState = { voters: [...progress.keys()], votersOutgoing: [] };
  const hasher = { hashes: [] as number[] };
  const applyState = { lastApplied: 0 };
  const partition = {
    ...{ id: 1, applyState, gaps: [], membership: {}, reads: { rounds: [] } },
    raft: { id: 1, role: Role.follower, progress, confState },
    machine: { stateDigest() {}, [instanceKey]: { hasher } },
    proposals: { pending: [] },
    // A comparison of states is always under way, so none is begun.
    outcomes: { ...newOutcomes(), isComparisonPending: true },
  } as unknown as Partition;
  const [clock, events] = [virtualClock(), [] as ObservedEvent[]];
  const meta = new Map<string, Uint8Array>();
  const settings = { nodeId: 'a', clock, electionTicks: 10, rebuildReplicas: true };
  const node = { state: 'running', tickCount: 0 };
  const others = Array.from(members.slice(1));
  const table = new Map(others.map((nodeId) => [nodeId, { isConnected: true, lastSeenTick: 0 }]));
  const replicas = {
    ...{ settings, node, massEvents: new Map(), writer: { meta } },
    peers: { settings, node, replicaIds, nodeIds, table },
    partitions: new Map([[1, partition]]),
    comparisons: newComparisons(),
    outcomes: newNodeOutcomes(),
    turns: { dirty: new Set(), tickedPartitions: new Set(), isScheduled: true },
    observe: (event: ObservedEvent) => events.push(event),
  } as unknown as Replicas;
  return {
    ...{ replicas, partition, clock, events, meta },
    apply(...outcomes) {
      hasher.hashes = outcomes.flatMap(([index, mark, result = 0]) => [index, mark, result]);
      applyState.lastApplied = outcomes.at(-1)?.[0] ?? applyState.lastApplied;
      const entries = outcomes.map(([index, , , term = 1]) => ({ index, term }) as CommittedEntry);
      return recordOutcomes(replicas, partition, entries);
    },
    hear(index, groups) {
      const verdict = { partitionId: 1, index, agreedIndex: undefined, path: undefined };
      void verdictTopic.answer(replicas, { ...verdict, groups: groupsOf(groups) }, 'b');
    },
    remove(nodeId) {
      progress.delete(replicaIds.get(nodeId) ?? 0);
      confState.voters = [...progress.keys()];
    },
  };
}

/** `ab c` gives `[['a', 'b'], ['c']]`. */
export function groupsOf(text: string): string[][] {
  return text.split(' ').map((group) => Array.from(group));
}
