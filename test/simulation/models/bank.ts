// Messages between keys: accounts transfer money, which a receiver may refuse. The sum must be
// exact at rest, and in every backup once the messages of its cut have run.

import { must } from '../../../src/base/assert.ts';
import { ByteReader } from '../../../src/base/bytes.ts';
import { encode } from '../../../src/base/codec.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { advance, uniformSpans } from '../../../src/base/hash-spans.ts';
import { hashOfKey, partitionOfHash } from '../../../src/cluster/hash-ranges.ts';
import { machinePart } from '../../../src/node/shared/formats/snapshot-descriptor.ts';
import { commandsIn } from '../../../src/offline/backup/commands.ts';
import { singleSource } from '../../../src/offline/backup/single-source.ts';
import { checkedContents, type RestoreSource } from '../../../src/offline/backup/source.ts';
import {
  messagesType,
  serviceStepCodec,
  serviceStepType,
} from '../../../src/ports/service-steps.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { CallAnswer } from '../../../src/services/instance.ts';
import { hashRange } from '../../../src/services/service/deliveries.ts';
import { encodeRequest } from '../../../src/services/service/formats.ts';
import {
  encodeMessageStep,
  type MessageStep,
} from '../../../src/services/service/message-formats.ts';
import { type OutboxPage, outboxCall } from '../../../src/services/service/messages/outbox.ts';
import { dataCodec } from '../../../src/services/table/data-codec.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { snapshotDataOf } from '../../../src/testing/snapshot-bytes.ts';
import { type Account, audit, bankIn } from '../../support/bank.ts';
import { received } from './backups.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { serviceParts } from './support/service-model.ts';

const counters = {
  awaited: 'a caller has waited for its transfer',
  refunded: 'a refused transfer was refunded',
  restored: 'backups that were restored',
  underWay: 'messages that were under way in a backup',
  sqlite: 'runs with the state in SQLite',
} as const;
type Run = ModelRun<keyof typeof counters>;
type Bank = ReturnType<typeof bankIn>;

const keyCount = 12;

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['ranges', 'quick', 'snapshots', 'disk', 'pauses', 'idle', 'elastic', 'everything'],
  counters,
  begin(run) {
    const isInSqlite = run.settings.seed % 3 === 0;
    if (isInSqlite) run.count('sqlite');
    const bank = bankIn(isInSqlite ? 'sqlite' : 'memory');
    return {
      ...serviceParts(() => bank),
      async client(client) {
        const { random } = client;
        const [from, to] = [run.key(random.below(keyCount)), run.key(random.below(keyCount))];
        const [amount, waitForMessages] = [1 + random.below(21), random.below(4) === 0];
        await client.call(async ({ node }) => {
          const { transfer, account } = node.service(bank);
          const serial = await transfer({ from, to, amount }, { waitForMessages });
          if (!waitForMessages) return;
          const arrived = (await account(to))?.received[from] ?? 0;
          const what = (): string => `${to} has ${arrived} of ${serial} transfers from ${from}`;
          run.check(arrived >= serial, 'A wait for messages ends when they have run', what);
          run.count('awaited');
        });
      },
      async actor(process) {
        // A database would be restored in real time.
        while (!isInSqlite) {
          await process.sleep(process.random.below(1_000));
          if (run.isOver) return;
          try {
            const source = await singleSource(await received(process.node.backup()));
            check(run, await restoredAccounts(run, bank, source), 'in a restored backup');
            run.count('restored');
          } catch (error) {
            if (!isKommanderError(error) || error.code === 'BACKUP_CORRUPT') throw error;
          }
        }
      },
      finish: (processes) => checkAtRest(run, bank, oneOf(run.random, processes)),
    };
  },
};

function check(run: Run, accounts: readonly Account[], where: string): void {
  const { surplus, faults } = audit(accounts);
  run.check(faults.length === 0, 'Messages run once, and in order', () => `${where}: ${faults[0]}`);
  run.check(surplus === 0, 'The sum of a bank is exact', () => `${where}, it is off by ${surplus}`);
}

async function checkAtRest(run: Run, bank: Bank, process: ModelProcess): Promise<void> {
  const read = async () => (await within(process, () => process.node.service(bank).all())) ?? [];
  let accounts = await read();
  for (let count = 0; count < 120 && audit(accounts).surplus !== 0; count++) {
    await run.sleep(250);
    accounts = await read();
  }
  // A message that comes twice would come by now.
  await run.sleep(1_000);
  check(run, await read(), 'at rest');
  if (accounts.some(({ refundCount }) => refundCount > 0)) run.count('refunded');
}

/** Restores every partition, and gives each of its unsent messages to the receiver. */
async function restoredAccounts(run: Run, bank: Bank, source: RestoreSource): Promise<Account[]> {
  const machines = await restored(bank, source);
  const { ranges, entries, keyRouting } = source.map;
  const apply = (partitionId: number, step: MessageStep): unknown => {
    const place = { partitionId, index: 1, term: 1, timestamp: source.timestamp, restored: false };
    const machine = must(machines.get(partitionId), 'every range is restored');
    return machine.apply([{ ...place, type: messagesType, data: encodeMessageStep(step) }]);
  };
  // The second round has the answers.
  for (const [partitionId, machine] of [...machines, ...machines])
    for (let page: OutboxPage | undefined; page?.isLast !== true;) {
      page = await outboxOf(machine);
      for (const { message } of page.messages) {
        const { position, from, key } = message;
        const [fromHash, hash] = [hashOfKey(from, keyRouting), hashOfKey(key, keyRouting)];
        const receiver = partitionOfHash(ranges, hash);
        const positions = uniformSpans(0);
        advance(positions, hashRange(fromHash), position);
        const range = must(entries.get(receiver)?.range, 'it has the hash');
        const facts = { service: 'bank', space: 0, unsentBytes: 0, lastVersion: 1 };
        const messages = [{ ...message, fromHash, hash }];
        // A partition that has had no entry yet has no version.
        await begin(must(machines.get(receiver), 'every range is restored'), receiver);
        await apply(receiver, { kind: 'batch', ...facts, positions, range, messages });
        await apply(partitionId, { kind: 'forget', messages: [[position, from, '', key, 0, 0]] });
        run.count('underWay');
      }
    }
  return [...machines.values()].flatMap(({ state }) => [...state.values()]);
}

async function begin(machine: StateMachine, partitionId: number): Promise<void> {
  const place = { partitionId, index: 1, term: 1, timestamp: 0, restored: false };
  const data = encode(serviceStepCodec, { kind: 'journal', version: 1 });
  await machine.apply([{ ...place, type: serviceStepType, data }]);
}

async function outboxOf(machine: StateMachine): Promise<OutboxPage> {
  const inputs = [{ after: 0, watched: [] }];
  const call = { name: outboxCall, key: '', firstVersion: 1, lastVersion: 1, inputs };
  const bytes = must(await machine.query?.(encodeRequest(call, 0)), 'a service answers');
  return JSON.parse((dataCodec.decode(bytes) as CallAnswer)[1] as string) as OutboxPage;
}

async function restored(bank: Bank, source: RestoreSource): Promise<Map<number, ReturnType<Bank>>> {
  const machines = new Map<number, ReturnType<Bank>>();
  for await (const content of checkedContents(source)) {
    const { copy } = content;
    const machine = machines.get(copy.partitionId) ?? bank();
    machines.set(copy.partitionId, machine);
    if ('entries' in content) {
      await machine.apply(commandsIn(copy, content.entries));
      continue;
    }
    const pieces: Uint8Array[] = [];
    for await (const piece of content.pieces ?? []) pieces.push(piece);
    let start = 0;
    for (const { name, byteLength } of copy.state?.parts ?? []) {
      const part = Buffer.concat(pieces).subarray(start, start + byteLength);
      if (name === machinePart) await machine.restore?.(snapshotDataOf(unwrapped(part)));
      start += byteLength;
    }
  }
  return machines;
}

/** The simulator puts a position before a snapshot, and perhaps its counts of keys. */
function unwrapped(part: Uint8Array): Uint8Array {
  const reader = new ByteReader(part);
  reader.uint53();
  reader.uint32();
  const state = Buffer.from(reader.view(reader.varint()));
  return state.subarray(state.indexOf('kommander service 1\n'));
}
