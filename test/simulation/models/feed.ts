// The model of the change feed: consumers follow the partitions while the key-value clients write.
// The consumers are slow, give up, and continue on other nodes. The entries that they get are
// compared with those that the state machines got.

import { assert, must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { FeedEntry, KeyMove } from '../../../src/node/shared/api/feed.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { PartitionId } from '../../../src/ports/wal.ts';
import type { LogIndex } from '../../../src/raft/types.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { contentOf } from '../../../src/testing/simulation/records/applied-order.ts';
import type { Model, ModelProcess, ModelRun } from './support/model.ts';

const counters = {
  entries: 'entries that feeds delivered',
  moves: 'splits, seals and merges that feeds announced',
  compacted: 'feeds that were overtaken by a compaction or a merge',
} as const;
type Counter = keyof typeof counters;

/** An applied entry or move. */
interface Item {
  readonly index: LogIndex;
  readonly content: string;
}

interface Truth {
  readonly run: ModelRun<Counter>;
  /** What the replicas of each partition have applied, by index. */
  readonly logs: Map<PartitionId, Map<LogIndex, string>>;
}

/** What a consumer stores. */
interface Position {
  readonly partitionId: PartitionId;
  from: LogIndex;
}

const rule = 'A feed delivers what the replicas applied, without gaps or repetitions';

export const model: Model<StateMachine, Counter> = {
  profiles: ['quick', 'snapshots', 'ranges', 'elastic', 'membership', 'idle'],
  counters,
  begin(run) {
    const truth: Truth = { run, logs: new Map() };
    const positions = new Map<string, Position>();
    return {
      applied: (entry) => note(truth, entry),
      async actor({ node }) {
        node.on('keysMoved', (move) => note(truth, move));
      },
      async client(client) {
        await client.call(async (process) => {
          const ids = [...process.node.partitionIds().slice(1), ...truth.logs.keys()];
          const partitionId = oneOf(client.random, ids);
          const name = `${client.id} ${partitionId}`;
          const position = positions.get(name) ?? { partitionId, from: 1 };
          positions.set(name, position);
          await consume(truth, process, position, oneOf(client.random, [0, 0, 1, 50]));
        });
      },
      async finish(processes) {
        const members = processes.filter(({ node }) => node.status().state === 'running');
        const ends = members.flatMap((process) =>
          process.node.partitionIds().map((id) => checkEnd(truth, process, id)),
        );
        await Promise.all(ends);
      },
    };
  },
};

function itemOf(given: FeedEntry | KeyMove): Item {
  const content =
    'kind' in given
      ? `${given.kind} from ${given.sourceId} to ${given.targetId}`
      : `${given.term} ${given.timestamp} ${contentOf(given.type, given.data)}`;
  return { index: given.index, content };
}

function note({ logs }: Truth, given: FeedEntry | KeyMove): void {
  const log = logs.get(given.partitionId) ?? new Map<LogIndex, string>();
  logs.set(given.partitionId, log.set(given.index, itemOf(given).content));
}

/** Consumes for a few election timeouts. */
async function consume(
  truth: Truth,
  process: ModelProcess,
  position: Position,
  pauseMs: number,
): Promise<void> {
  const { run } = truth;
  const ending = new AbortController();
  process.clock.setTimer(8 * run.settings.electionMs, () => ending.abort());
  const onMove = (move: KeyMove): void => {
    // A process that applied the move while it was opening had no listener yet.
    if (!truth.logs.get(move.partitionId)?.has(move.index)) note(truth, move);
    take(truth, position, itemOf(move));
    run.count('moves');
  };
  for (;;) {
    try {
      const options = { from: position.from, signal: ending.signal, onMove };
      for await (const entry of process.node.entries(position.partitionId, options)) {
        take(truth, position, itemOf(entry));
        run.count('entries');
        if (pauseMs > 0) await process.sleep(pauseMs);
      }
      return;
    } catch (error) {
      if (isKommanderError(error, 'ABORTED')) return;
      if (isKommanderError(error, 'QUEUE_FULL')) {
        // Some seeds allow so few calls between nodes that the feeds of one node reach the bound.
        await process.sleep(run.settings.electionMs / 4);
        continue;
      }
      if (!isKommanderError(error, 'ENTRIES_COMPACTED')) throw error;
      run.count('compacted');
      if (error.details.firstIndex === undefined) return;
      assert(error.details.firstIndex > position.from, 'a kept entry is not called compacted');
      position.from = error.details.firstIndex;
    }
  }
}

function take({ run, logs }: Truth, position: Position, { index, content }: Item): void {
  const { partitionId, from } = position;
  const log = must(logs.get(partitionId), 'a feed delivers only what a replica has applied');
  let next = from;
  while (next < index && !log.has(next)) next += 1;
  run.check(next === index, rule, () => `it gave entry ${index} instead of ${next}`, partitionId);
  run.check(
    log.get(index) === content,
    rule,
    () => `no replica applied its entry ${index}`,
    partitionId,
  );
  position.from = index + 1;
}

async function checkEnd(
  truth: Truth,
  process: ModelProcess,
  partitionId: PartitionId,
): Promise<void> {
  const lastIndex = Math.max(0, ...(truth.logs.get(partitionId)?.keys() ?? []));
  if (lastIndex === 0) return;
  const position = { partitionId, from: Math.max(1, lastIndex - 16) };
  await consume(truth, process, position, 0);
  truth.run.check(
    position.from > lastIndex,
    'In a healthy cluster, a feed reaches the end of the log on every node',
    () => `on ${process.node.nodeId} it waits for entry ${position.from} of ${lastIndex}`,
    partitionId,
  );
}
