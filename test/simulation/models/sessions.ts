// Writes with `retry` and with idempotency keys, among plain ones. Clients repeat keyed writes on
// other nodes: at once, much later, after their successors, and with other data. Sessions are so
// few and short that they run out and expire.

import type { KommanderError } from '../../../src/base/errors.ts';
import type { WriteOptions } from '../../../src/node/shared/api/calls.ts';
import type { KommanderNode } from '../../../src/node/shared/api/node.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelClient, ModelRun } from './support/model.ts';
import { answerOf } from './support/model-run.ts';
import {
  callFor,
  checkWhole,
  drawWait,
  mayBeForgotten,
  newWrite,
  recording,
  send,
  textOf,
  type Way,
  type Write,
  ways,
} from './support/writes.ts';

const counters = {
  repeated: 'a call with a key got the result of an earlier attempt',
  retried: 'a call with retry got the result of an earlier attempt',
  acknowledged: 'a write was acknowledged',
  repeatedAfterMove: 'a result came from a partition that no longer owns the key',
  withoutReplica: 'a node without a replica had a write acknowledged',
  forgotten: 'a key took effect again after sessionMs',
  superseded: 'a write was refused because its key had a higher sequence',
  expired: 'a write was not repeated because it may have been forgotten',
  reused: 'a key was refused for other data',
  outlived: 'a write was refused because the version of its range had ended',
  full: 'a partition had no room for another session',
} as const;
const outlivedRule = 'A write that is refused because its range version has ended has no effect';
type Counter = keyof typeof counters;

/** The use of an idempotency key for one write. */
interface Use {
  readonly session: Session;
  readonly sequence: number;
  readonly write: Write;
  /** When the latest call for this write began. */
  calledMs: number;
  /** Whether its calls have `ifRangeVersion`, and the version that the first one has found. */
  readonly isPinned: boolean;
  rangeVersion?: number;
  /** A call was told that the write never takes effect. */
  isOutlived?: true;
}

interface Session {
  readonly idempotencyKey: string;
  /** Ascending by sequence. Two uses share a sequence if the client reuses it by mistake. */
  readonly uses: Use[];
}

interface Book {
  readonly run: ModelRun<Counter>;
  readonly writes: Write[];
  readonly uses: Map<Write, Use>;
  /** By client. */
  readonly sessions: Map<number, Session>;
  startCount: number;
}

export const model: Model<StateMachine, Counter> = {
  profiles: ['quick', 'snapshots', 'disk', 'pauses', 'moments', 'idle', 'ranges', 'elastic'],
  counters,
  worksWithoutMachines: true,
  cluster: (random) => ({
    settings: {
      sessionMs: oneOf(random, [100, 500, 3_000, 300_000]),
      sessionsMax: oneOf(random, [12, 1_000, 1_000]),
    },
  }),
  begin(run) {
    const book: Book = { run, writes: [], uses: new Map(), sessions: new Map(), startCount: 0 };
    return {
      ...recording(run, book.writes, (write, { partitionId }) =>
        checkEffect(book, write, partitionId),
      ),
      client: (client) => oneOf(client.random, operations)(book, client),
      async actor() {
        book.startCount += 1;
      },
      finish() {
        for (const write of book.writes) checkWhole(run, write);
      },
    };
  },
};

const operations = [writePlain, writeRetried, writeGrouped, writeKeyed, writeKeyed, repeatEarlier];

async function writePlain(book: Book, client: ModelClient): Promise<void> {
  const write = newWrite(book, client.random, { commandCount: 1 });
  await callFor(book.run, { client, write }, (process) =>
    send(process.node, write, { way: 'route', ...drawWait(process) }),
  );
}

function writeRetried(book: Book, client: ModelClient): Promise<void> {
  return attempt(book, client, newWrite(book, client.random));
}

/** Makes several calls in one turn of one node, each with its own key, time limit and signal. */
async function writeGrouped(book: Book, client: ModelClient): Promise<void> {
  const way = oneOf(client.random, ways);
  const writes = Array.from({ length: 2 + client.random.below(5) }, () =>
    newWrite(book, client.random),
  );
  await client.call(async (process) => {
    const same: ModelClient = { ...client, call: (work) => answerOf(() => work(process)) };
    await Promise.all(writes.map((write) => attempt(book, same, write, way)));
  });
}

/** Makes up to three calls, which may overlap, for one write. */
async function writeKeyed(book: Book, client: ModelClient): Promise<void> {
  const { random } = client;
  const kept = random.below(4) === 0 ? undefined : book.sessions.get(client.id);
  const key = random.below(3) === 0 ? undefined : kept?.uses.at(-1)?.write.key;
  const write = newWrite(book, random, { key });
  const session = kept ?? { idempotencyKey: `from ${write.id}`, uses: [] };
  book.sessions.set(client.id, session);
  const sequence = (session.uses.at(-1)?.sequence ?? 0) + random.below(8);
  const use = { session, sequence, write, calledMs: 0, isPinned: random.below(3) === 0 };
  session.uses.push(use);
  book.uses.set(write, use);
  const calls = Array.from({ length: 1 + random.below(3) }, async () => {
    await book.run.sleep(oneOf(random, [0, 0, 10, 200]));
    await attempt(book, client, write);
  });
  await Promise.all(calls);
}

async function repeatEarlier(book: Book, client: ModelClient): Promise<void> {
  const recent = [...book.uses.keys()].slice(-oneOf(client.random, [4, 50]));
  if (recent.length > 0) await attempt(book, client, oneOf(client.random, recent));
}

async function attempt(
  book: Book,
  client: ModelClient,
  write: Write,
  way = oneOf(client.random, ways),
): Promise<void> {
  const { run } = book;
  const use = book.uses.get(write);
  const once = use
    ? { idempotencyKey: use.session.idempotencyKey, sequence: use.sequence }
    : { retry: true };
  const effectCount = write.effects.length;
  const answer = await callFor(run, { client, write }, async (process) => {
    if (use) use.calledMs = run.nowMs();
    const ownerId = process.node.partitionOf(write.key);
    const pin = use?.isPinned ? pinOf(use, process.node, way) : {};
    const commit = await send(process.node, write, { way, ...once, ...pin, ...drawWait(process) });
    if (commit.repeated && commit.partitionId !== ownerId) run.count('repeatedAfterMove');
    const [owner] = process.node.status({ fromPartition: ownerId, limit: 1 }).partitions;
    if (owner?.hasReplica === false) run.count('withoutReplica');
    return commit;
  });
  if (answer.kind === 'failed') checkRefusal(book, write, answer.error);
  if (answer.kind !== 'done') return;
  run.count('acknowledged');
  if (answer.value.repeated) run.count(use ? 'repeated' : 'retried');
  else
    run.check(
      write.effects.length > effectCount,
      'The result of an earlier call is marked as repeated',
      () => textOf(write),
    );
}

function pinOf(use: Use, node: KommanderNode, way: Way): WriteOptions & { readonly way: Way } {
  const ownerId = node.partitionOf(use.write.key);
  const owner = node.partitionMap().partitions.find(({ partitionId }) => partitionId === ownerId);
  use.rangeVersion ??= owner?.rangeVersion ?? 0;
  return { ifRangeVersion: use.rangeVersion, way: way === 'id' ? 'key' : way };
}

function checkRefusal({ run, uses }: Book, write: Write, { code, details }: KommanderError): void {
  const own = uses.get(write);
  const { session, sequence = 0 } = own ?? {};
  if (own !== undefined && code === 'PARTITION_MOVED' && 'rangeVersion' in details) {
    run.count('outlived');
    own.isOutlived = true;
    const isUnwritten = write.effects.every(({ atMs }) => mayBeForgotten(run, atMs));
    run.check(isUnwritten, outlivedRule, () => textOf(write));
  }
  const others =
    session?.uses.filter((use) => use.write !== write && use.write.effects.length > 0) ?? [];
  if (code === 'TOO_MANY_SESSIONS') run.count('full');
  if (code === 'IDEMPOTENCY_KEY_REUSED') {
    run.count('reused');
    const isReused = others.some((use) => use.sequence === sequence);
    run.check(isReused, 'A key is refused as reused only after another write has had it', () =>
      textOf(write),
    );
  }
  if (code === 'SESSION_EXPIRED') {
    const isSuperseded = others.some((use) => use.sequence > sequence);
    run.count(isSuperseded ? 'superseded' : 'expired');
    // A slow wall clock makes a write look older than it is, so only the age of the whole run is a
    // safe bound.
    run.check(
      isSuperseded || mayBeForgotten(run, 0),
      'A session expires only after sessionMs or by a higher sequence',
      () => textOf(write),
    );
  }
}

/** A session belongs to one partition, so only writes to the same key are certain to meet in it. */
function checkEffect({ run, uses, startCount }: Book, write: Write, partitionId: number): void {
  const use = uses.get(write);
  if (use === undefined) return;
  run.check(use.isOutlived !== true, outlivedRule, () => textOf(write), partitionId);
  const { hasClockFaults, profile, nodeIds, hasMembershipChanges } = run.settings;
  // While the hybrid clocks agree, the start of a call decides. A restart moves a node's hybrid
  // clock ahead.
  const mayDisagree =
    hasClockFaults ||
    'wallJump' in profile.weights ||
    hasMembershipChanges ||
    startCount > nodeIds.length;
  for (const other of use.session.uses) {
    const earlier = other.write.effects.at(other === use ? -2 : -1);
    if (earlier === undefined || other.sequence < use.sequence || other.write.key !== write.key)
      continue;
    run.count('forgotten');
    run.check(
      mayBeForgotten(run, earlier.atMs, mayDisagree ? run.nowMs() : use.calledMs),
      'For sessionMs after a write, its key takes effect only with a higher sequence',
      () =>
        `${textOf(write)} with sequence ${use.sequence}; ${textOf(other.write)} with ${other.sequence}`,
      partitionId,
    );
  }
}
