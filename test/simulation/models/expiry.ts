// Keys of the server that expire, and its leases. Each value says what ends its key. Whenever a
// replica lets a key expire, the model compares that with the log's time and with what it has seen
// of the key's lease. At the end only permanent keys may be left.

import { must } from '../../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../../src/base/bytes.ts';
import { standstillMsMax } from '../../../src/base/log-time.ts';
import {
  type CommittedEntry,
  type KommanderNode,
  type Observer,
  timestampWallMs,
} from '../../../src/index.ts';
import { readLease } from '../../../src/server/keys/leases/calls.ts';
import { startSweeping } from '../../../src/server/keys/leases/expired-keys.ts';
import { queryKey, writeKey } from '../../../src/server/keys/routes/calls.ts';
import { writeExtended } from '../../../src/server/keys/routes/extended-writes.ts';
import {
  commandEntryType,
  decodeCommand,
  type Lifetime,
} from '../../../src/server/keys/store/command.ts';
import {
  decodeExtended,
  type ExtendedCommand,
  isExtended,
  type LeaseCommand,
} from '../../../src/server/keys/store/extended-command.ts';
import { KeyValueMachine, type LeaseResult } from '../../../src/server/keys/store/machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { writerOf } from '../../support/key-writer.ts';
import {
  type Model,
  type ModelClient,
  type ModelProcess,
  type ModelRun,
  within,
} from './support/model.ts';

const counters = {
  timed: 'a key expired at its time',
  leased: 'a key expired with its lease',
  renewed: 'a lease was renewed',
  late: 'a renewal came too late',
} as const;
type Run = ModelRun<keyof typeof counters>;

const keyCount = 16;
const ttlMsMax = 2_000;

/** The value of a key, as JSON. */
interface Note {
  readonly serial: number;
  readonly lifetime?: Lifetime | undefined;
}

interface Seen {
  readonly run: Run;
  /** The highest timestamp that any replica has applied, in milliseconds. */
  stampMs: number;
  /** By serial, the earliest time of the log at which a key with a time to live may expire. */
  readonly keyEnds: Map<number, number>;
  /** The same for each lease; 0 once it is revoked. */
  readonly leaseEnds: Map<string, number>;
  /** Leases of which a key has expired. */
  readonly ended: Set<string>;
  readonly granted: string[];
  readonly expired: Set<number>;
  serial: number;
}

class WatchedMachine extends KeyValueMachine {
  readonly #seen: Seen;

  constructor(seen: Seen) {
    super({
      answer: (request) => request,
      recordChange: (_version, change) => {
        if (change?.isExpiry) noteExpiry(seen, noteIn(must(this.get(change.key), 'it exists')));
      },
    });
    this.#seen = seen;
  }

  override apply(entries: readonly CommittedEntry[]): ReturnType<KeyValueMachine['apply']> {
    return entries.map((entry) => {
      this.#seen.stampMs = Math.max(this.#seen.stampMs, timestampWallMs(entry.timestamp));
      const [result] = super.apply([entry]);
      const command = extendedIn(entry);
      if (command?.kind === 'put' && command.lifetime.kind === 'ttl') {
        const { serial } = noteIn(command);
        // A put that was sent again may be in the log twice.
        if (!this.#seen.keyEnds.has(serial))
          this.#seen.keyEnds.set(serial, timestampWallMs(entry.timestamp) + command.lifetime.ttlMs);
      }
      return result;
    });
  }
}

function noteIn({ value }: { readonly value: Uint8Array }): Note {
  return JSON.parse(utf8Text(value)) as Note;
}

function extendedIn({ type, data }: CommittedEntry): ExtendedCommand | undefined {
  return type === commandEntryType && isExtended(data) ? decodeExtended(data) : undefined;
}

function noteExpiry(seen: Seen, { serial, lifetime }: Note): void {
  if (seen.expired.has(serial)) return;
  seen.expired.add(serial);
  const isLeased = lifetime?.kind === 'lease';
  seen.run.count(isLeased ? 'leased' : 'timed');
  if (isLeased) seen.ended.add(lifetime.lease);
  const endMs = isLeased ? seen.leaseEnds.get(lifetime.lease) : seen.keyEnds.get(serial);
  checkOver(seen, endMs, `the key with ${JSON.stringify({ serial, lifetime })}`);
}

/** After a correction of the clocks, timestamps no longer tell how much time has passed. */
function checkOver({ run, stampMs }: Seen, endMs: number | undefined, what: string): void {
  const isOver = endMs !== undefined && (endMs <= stampMs || run.timeCorrectionCount > 0);
  run.check(isOver, 'Nothing expires early', () => `${what} ends at ${endMs}, not ${stampMs}`);
}

function noteLease(
  seen: Seen,
  entry: CommittedEntry,
  command: LeaseCommand,
  result: unknown,
): void {
  const { run, leaseEnds, ended } = seen;
  const { lease, kind } = command;
  const { state } = result as LeaseResult;
  if (kind === 'revoke') leaseEnds.set(lease, 0);
  else if (state === undefined) checkOver(seen, leaseEnds.get(lease), `the lease ${lease}`);
  else {
    leaseEnds.set(lease, timestampWallMs(entry.timestamp) + state.ttlMs);
    run.check(!ended.has(lease), 'A lease that has lost a key is not renewed', () => lease);
  }
  if (kind === 'renew') run.count(state === undefined ? 'late' : 'renewed');
}

async function act(seen: Seen, client: ModelClient<WatchedMachine>): Promise<void> {
  const { random } = client;
  const { run, granted } = seen;
  const serial = ++seen.serial;
  const lease = granted.at(-1 - random.below(3));
  const kinds = ['ttl', 'ttl', 'lease', 'lease', 'renew', 'renew', 'grant', 'other'] as const;
  const kind = oneOf(random, kinds);
  const write = (command: LeaseCommand) =>
    client.call(({ node }) => writeExtended(writerOf(node), command.lease, command, {}));
  const put = (lifetime?: Lifetime) => {
    const value = utf8Bytes(JSON.stringify({ serial, lifetime }));
    const key = run.key(random.below(keyCount));
    const command = { operation: 'put', key, value, ifIndex: undefined, lifetime } as const;
    return client.call(({ node }) => writeKey(writerOf(node), command, {}));
  };
  if (kind === 'ttl') await put({ kind, ttlMs: oneOf(random, [1, 30, 300, ttlMsMax]) });
  else if (kind === 'grant' || lease === undefined) {
    const id = serial.toString(16).padStart(32, '0');
    const answer = await write({
      kind: 'grant',
      lease: id,
      ttlMs: oneOf(random, [1_000, ttlMsMax]),
    });
    if (answer.kind === 'done') granted.push(id);
  } else if (kind === 'lease') await put({ kind, lease });
  else if (kind === 'renew') await write({ kind, lease });
  else await (random.below(2) === 0 ? put() : write({ kind: 'revoke', lease }));
}

/** The time may stand still for a minute after a clock was corrected. */
const patienceMs = 2 * ttlMsMax + standstillMsMax + 10_000;

async function checkAllEnded({ run, granted }: Seen, process: ModelProcess): Promise<void> {
  const endMs = run.nowMs() + patienceMs;
  const awaitEnd = async (name: string, find: (node: KommanderNode) => Promise<unknown>) => {
    const read = () => within(process, () => find(process.node));
    let left = await read();
    for (; left !== undefined && run.nowMs() < endMs; left = await read()) await run.sleep(250);
    run.check(
      left === undefined,
      'Nothing lives for ever',
      () => `${name}: ${JSON.stringify(left)}`,
    );
  };
  for (const lease of granted) await awaitEnd(lease, (node) => readLease(node, lease, {}));
  for (let number = 0; number < keyCount; number++) {
    await awaitEnd(run.key(number), async (node) => {
      const { stored } = await queryKey(node, run.key(number), {});
      return stored && noteIn(stored).lifetime;
    });
  }
}

export const model: Model<WatchedMachine, keyof typeof counters> = {
  profiles: ['ranges', 'quick', 'snapshots', 'disk', 'pauses', 'idle', 'elastic', 'everything'],
  counters,
  begin(run) {
    const seen: Seen = {
      ...{ run, stampMs: 0, serial: 0, granted: [], keyEnds: new Map(), leaseEnds: new Map() },
      ...{ ended: new Set(), expired: new Set() },
    };
    const closing = new AbortController();
    return {
      stateMachine: () => new WatchedMachine(seen),
      keyOf(entry) {
        const command = extendedIn(entry) ?? decodeCommand(entry.data);
        if ('kind' in command && command.kind === 'release') return undefined;
        return 'key' in command ? command.key : (command as LeaseCommand).lease;
      },
      applied(entry, result) {
        const command = extendedIn(entry);
        if (command?.kind === 'grant' || command?.kind === 'renew' || command?.kind === 'revoke')
          noteLease(seen, entry, command, result);
      },
      async actor(process) {
        const { node, clock } = process;
        const machines = { get: (partitionId: number) => process.machine(partitionId) };
        const observer: Observer = ({ level, fields }) =>
          run.check(level !== 'error', 'A sweep has no bug', () => String(fields.error));
        startSweeping({
          node,
          machines,
          clock,
          observer,
          signal: closing.signal,
        });
      },
      client: (client) => act(seen, client),
      async finish(processes) {
        await checkAllEnded(seen, oneOf(run.random, processes));
        closing.abort();
      },
    };
  },
};
