// `checkDeployment` on a backup: it migrates the real states, and lists the real commands whose
// outcome the new code changes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { before, describe, test } from 'node:test';
import * as v from 'valibot';
import { type CommandContext, command, defineMachine, saveBackup } from '../../src/index.ts';
import { listBackup } from '../../src/offline/backup/restorable-times.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { checkDeployment } from '../../src/testing/index.ts';
import { type MemoryStore, memoryStore } from '../support/memory-store.ts';
import { testCluster } from '../support/seeded-cluster.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

type Sold = Map<string, number>;
const Booking = v.object({ show: v.string(), seats: v.number() });
type Booking = v.InferOutput<typeof Booking>;
const forBooking = { input: Booking, key: ({ show }: Booking) => show };

function commandsFor(seatsMax: number, released = 'released') {
  return {
    book: command(forBooking, (sold: Sold, booking, context: CommandContext) => {
      const total = (sold.get(booking.show) ?? 0) + booking.seats;
      if (total > seatsMax) return context.refuse('SOLD_OUT', { total });
      sold.set(booking.show, total);
      context.setTimer('hold', { afterMs: 2_000 }, 'release', booking);
      return { total, ticket: context.newId() };
    }),
    release: command(forBooking, (_: Sold, { show }, context: CommandContext) =>
      context.emit(released, show),
    ),
  };
}

const base = { initial: (): Sold => new Map(), keyed: true } as const;
const shows = defineMachine({ ...base, commands: commandsFor(5) });
const next = (more: object) =>
  defineMachine({ ...base, version: 2, previous: shows, commands: commandsFor(5), ...more });

const schema = 'CREATE TABLE notes (text TEXT)';
const notes = defineMachine({
  initial: sqlite({ schema }),
  commands: { add: (db, text: string) => db.run('INSERT INTO notes VALUES (?)', text).changes },
});
const nextNotes = (index: string) =>
  defineMachine({
    version: 2,
    previous: notes,
    initial: sqlite({ schema: `${schema}; ${index}` }),
    migrate: index,
    commands: {
      add: (db, text: string) =>
        text === '' ? 0 : db.run('INSERT OR IGNORE INTO notes VALUES (?)', text).changes,
    },
  });

const counting = (step: number) => ({
  initial: () => ({ total: 0 }),
  apply: (state: { total: number }, count: number) => (state.total += step * count),
});
const counter = defineMachine(counting(1));

describe('a deployment on a continuous backup (slow)', () => {
  const store = memoryStore();
  const backup = { from: store, key: '0f'.repeat(32) };
  const check = (to: { readonly definition: object }) =>
    checkDeployment({ from: shows, to, backup, machine: 'shows' });

  before(async () => {
    const machines = { shows, notes, counter };
    await using cluster = await testCluster({ nodes: 1, partitions: 2, machines });
    await cluster.node().service(shows).book({ show: 'hamlet', seats: 3 });
    await cluster.node().service(notes).add('first');
    await cluster.advance(3_000);
    const node = await cluster.restart('a', { backup: { to: store, key: backup.key } });
    // A database is copied in real time.
    while (node.status().backup?.newestCutMs === undefined) await cluster.advance(100);
    for (const seats of [2, 1]) await node.service(shows).book.attempt({ show: 'hamlet', seats });
    await node.service(shows).book({ show: 'lear', seats: 1 });
    for (const text of ['', 'twice', 'twice']) await node.service(notes).add(text);
    await node.route('any', counter).replicate(7);
    await cluster.advance(5_000);
  });

  test('code that does the same has no difference, also in ids and times', async () => {
    for (const to of [shows, next({})]) {
      const { commandCount, differences, since, until } = await check(to);
      assert.deepEqual([commandCount, differences], [5, []]);
      assert.ok(since < until);
    }
  });

  test('results, refusals and the events of timers are compared, from the real state on', async () => {
    const { differences } = await check(next({ commands: commandsFor(6, 'freed') }));
    const [booking, ...others] = differences.filter(({ key }) => key === 'hamlet');
    assert.deepEqual(
      [booking?.command, booking?.input, booking?.from],
      ['book', { show: 'hamlet', seats: 1 }, { refusal: 'SOLD_OUT', details: { total: 6 } }],
    );
    assert.partialDeepStrictEqual(booking?.to, { result: { total: 6 }, timers: [{ id: 'hold' }] });
    assert.partialDeepStrictEqual(others, [
      { command: 'release', timer: 'hold', from: { events: [{ name: 'released' }] } },
    ]);
    const lear = differences.find(({ key }) => key === 'lear');
    assert.deepEqual(lear?.to, { events: [{ name: 'freed', data: 'lear' }] });
  });

  test('the commands run on the migrated state, and pass a new schema first', async () => {
    const emptied = await check(next({ migrate: () => new Map() }));
    assert.partialDeepStrictEqual(emptied.differences, [
      { from: { result: { total: 5 } }, to: { result: { total: 2 } } },
    ]);
    const input = v.object({ show: v.string(), seats: v.pipe(v.number(), v.minValue(2)) });
    const { book, release } = commandsFor(5);
    const stricter = command({ ...forBooking, input }, (...given: Parameters<typeof book>) =>
      book(...given),
    );
    for (const [commands, error] of [
      [{ book: stricter, release }, /the call is not valid: .*>=2/],
      [{ release }, /version 2 lacks it/],
    ] as const) {
      const { differences } = await check(next({ commands }));
      assert.match(differences.find(({ key }) => key === 'lear')?.to?.error ?? '', error);
    }
  });

  test('a migration that fails only on the newest state is found', async () => {
    const migrate = (sold: Sold) => (sold.has('lear') ? assert.fail('no Lear') : sold);
    await assert.rejects(check(next({ migrate })), /at the migration of partition \d, .*no Lear/);
  });

  test('a state in SQLite is migrated and compared too', async () => {
    const onNotes = (index: string) =>
      checkDeployment({ from: notes, to: nextNotes(index), backup, machine: 'notes' });
    const { commandCount, differences } = await onNotes('CREATE INDEX i ON notes (text)');
    assert.equal(commandCount, 3);
    assert.partialDeepStrictEqual(differences, [
      { command: 'add', input: '', from: { result: 1 }, to: { result: 0 } },
    ]);
    await assert.rejects(onNotes('CREATE UNIQUE INDEX i ON notes (text)'), /migration .*UNIQUE/);
  });

  test('so is a machine with apply, edited or in a new version', async () => {
    const second = defineMachine({ ...counting(2), version: 2, previous: counter });
    for (const to of [defineMachine(counting(2)), second]) {
      const report = await checkDeployment({ from: counter, to, backup, machine: 'counter' });
      assert.partialDeepStrictEqual(report.differences, [
        { command: 'apply', input: 7, from: { result: 7 }, to: { result: 14 } },
      ]);
    }
  });

  test('options that cannot work are refused', async () => {
    const refused = (more: object, message: RegExp) =>
      assert.rejects(checkDeployment({ from: shows, to: shows, backup, ...more }), {
        code: 'INVALID_OPTION',
        message,
      });
    await refused({}, /machine must name one of the backup's: .*notes/);
    await refused({ load() {} }, /load has no use beside backup/);
    await refused({ backup: undefined }, /backup must be a destination/);
    await refused({ backup: { from: store } }, /key is missing/);
    await refused({ to: next({ previous: undefined }) }, /lacks version 1/);
  });
});

test('commands from before the deployed version are not compared, and the list has a bound (slow)', async (t) => {
  const store = memoryStore();
  const deployed = next({});
  await using cluster = await testCluster({ nodes: 1, machines: { shows }, backup: { to: store } });
  await cluster.advance(2_000);
  await cluster.node().service(shows).book({ show: 'early', seats: 1 });
  const node = await cluster.restart('a', { machines: { shows: deployed } });
  const late = Array.from({ length: 101 }, (_, at) => ({ show: `show ${at}`, seats: 1 }));
  await Promise.all(late.map((booking) => node.service(deployed).book(booking)));
  await cluster.advance(1_500);
  const to = next({ version: 3, previous: deployed, commands: commandsFor(0) });
  const report = await checkDeployment({ from: deployed, to, backup: { from: store } });
  assert.deepEqual([report.differenceCount, report.differences.length], [101, 100]);

  const directory = temporaryDirectory(t);
  const backup = join(directory, 'single');
  await saveBackup(node.backup(), backup);
  const broken = next({ version: 3, previous: deployed, migrate: () => assert.fail('no way') });
  await assert.rejects(checkDeployment({ from: deployed, to: broken, backup }), /no way/);
  const since = { from: backup, since: '1h-ago' };
  await assert.rejects(checkDeployment({ from: deployed, to, backup: since }), /single backup/);
  const withKey = { from: backup, key: '0f'.repeat(32) };
  await assert.rejects(checkDeployment({ from: deployed, to, backup: withKey }), /not encrypted/);
});

test('a backup in a version that from lacks is refused with advice for the check (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const store = memoryStore();
  const [old, later] = [
    { shows, notes },
    { shows: next({}), notes: nextNotes('CREATE INDEX i ON notes (text)') },
  ];
  await using cluster = await testCluster({ nodes: 1, machines: old, backup: { to: store } });
  await cluster.node().service(shows).book({ show: 'lear', seats: 1 });
  await cluster.node().service(notes).add('first');
  while (cluster.node().status().backup?.newestCutMs === undefined) await cluster.advance(100);
  await cluster.advance(2_000);
  const at = new Date(cluster.timeMs);
  const node = await cluster.restart('a', { machines: later });
  await cluster.advance(5_000);
  const single = join(directory, 'single');
  await saveBackup(node.backup(), single);
  for (const machine of ['shows', 'notes'] as const) {
    const check = { from: old[machine], to: later[machine], machine };
    for (const backup of [{ from: store }, single])
      await assert.rejects(checkDeployment({ ...check, backup }), {
        code: 'INVALID_OPTION',
        message: /from lacks version 2, .*a newer from, .*backup.at .*before the switch$/,
      });
    await checkDeployment({ ...check, backup: { from: store, at } });
  }
  const alone = next({ previous: undefined });
  await assert.rejects(
    checkDeployment({ from: alone, to: alone, machine: 'shows', backup: { from: store, at } }),
    /from lacks version 1, .*as previous$/,
  );
});

const tally = (step: number) =>
  defineMachine({
    ...base,
    commands: {
      add: command(forBooking, (sold: Sold, { show }) =>
        sold.set(show, (sold.get(show) ?? 0) + step).get(show),
      ),
    },
  });
const [from, to] = [tally(1), tally(2)];

/** The results of both definitions, for each command. */
async function resultsIn(store: MemoryStore, period: object = {}): Promise<string> {
  const backup = { from: store, ...period };
  const { commandCount, differences } = await checkDeployment({ from, to, backup });
  assert.equal(commandCount, differences.length);
  return differences
    .map((each) => [each.from?.result, each.to?.result].map(String).join(' '))
    .join();
}

test('the replay begins before the last snapshots, and goes on through a split (slow)', async () => {
  const store = memoryStore();
  // A snapshot is renewed after a quarter of `keep`.
  const backup = { to: store, keep: '80s' };
  await using cluster = await testCluster({ nodes: 1, machines: { from }, backup });
  const node = cluster.node();
  const times: Date[] = [];
  for (let count = 0; count < 6; count++) {
    await cluster.advance(count === 0 ? 2_000 : 12_000);
    if (count === 4) await node.splitPartition(node.route('hamlet', from).partitionId);
    await cluster.advance(2_000);
    await node.service(from).add({ show: 'hamlet', seats: 1 });
    await cluster.advance(1_500);
    times.push(new Date(node.status().backup?.newestCutMs ?? 0));
  }
  const check = (period: object) => resultsIn(store, period);
  // After the split, both begin again with the real state.
  assert.equal(await check({}), '1 2,2 4,3 6,4 8,5 6,6 8');
  assert.equal(await check({ since: times[1], at: times[3] }), '3 4,4 6');
  await assert.rejects(
    check({ since: times[3], at: times[1] }),
    /since is after the recovery point/,
  );
  await assert.rejects(check({ since: 'soon' }), /option since is "soon"/);
});

test('the replay goes on through a merge, with the keys of both partitions (slow)', async () => {
  const store = memoryStore();
  const options = { nodes: 1, partitions: 2, machines: { from }, backup: { to: store } };
  await using cluster = await testCluster(options);
  const node = cluster.node();
  await cluster.advance(2_000);
  const ids = 'abcdefgh'.split('').map((show) => [node.partitionOf(show, from), show] as const);
  const shows = [...new Map(ids).values()];
  assert.equal(shows.length, 2);
  const addToBoth = async (): Promise<Date> => {
    for (const show of shows) await node.service(from).add({ show, seats: 1 });
    await cluster.advance(1_500);
    return new Date(node.status().backup?.newestCutMs ?? 0);
  };
  const before = await addToBoth();
  await node.mergePartitions(from);
  // No cut comes between the merge and these commands.
  const after = await addToBoth();
  await addToBoth();
  assert.equal(await resultsIn(store), '1 2,1 2,2 3,2 3,3 5,3 5');
  assert.equal(await resultsIn(store, { at: before }), '1 2,1 2');
  assert.equal(await resultsIn(store, { since: after }), '3 4,3 4');
  const migrate = (sold: Sold) => (sold.size === 2 ? assert.fail('both') : sold);
  const broken = defineMachine({
    ...base,
    version: 2,
    previous: from,
    commands: from.commands,
    migrate,
  });
  await assert.rejects(checkDeployment({ from, to: broken, backup: { from: store } }), /both/);
});

test('the replay goes on after a gap, and may begin but not end in one (slow)', async () => {
  let isAway = false;
  const store = memoryStore(() => assert.ok(!isAway, 'connection refused'));
  const backup = { to: store, heldBytesMax: 1_600 };
  await using cluster = await testCluster({
    nodes: 1,
    machines: { from },
    trailingEntries: 0,
    backup,
  });
  const node = cluster.node();
  // The node holds one command for the backup, so that only the outage makes a gap, but not two.
  const show = 'x'.repeat(1_000);
  const add = async (): Promise<Date> => {
    await node.service(from).add({ show, seats: 1 });
    await cluster.advance(2_500);
    await node.checkpoint(node.partitionOf(show, from));
    await cluster.advance(6_000);
    return new Date(cluster.timeMs);
  };
  // The first snapshot takes real time, and must not include the first command.
  const hasBegun = () =>
    listBackup({ from: store }).then(
      ({ periods }) => periods.length > 0,
      () => false,
    );
  for (let round = 0; round === 0 || !(await hasBegun()); round++) {
    assert.ok(round < 100, 'the backup begins');
    await cluster.advance(2_000);
  }
  await add();
  isAway = true;
  await add();
  const inGap = await add();
  await add();
  isAway = false;
  await cluster.advance(10_000);
  await add();
  await add();
  assert.equal((await listBackup({ from: store })).periods.length, 2);
  // The shipper had read the second command when it met the outage.
  assert.equal(await resultsIn(store), '1 2,2 4,5 6,6 8');
  assert.equal(await resultsIn(store, { since: inGap }), '5 6,6 8');
  await assert.rejects(resultsIn(store, { at: inGap }), /within a gap/);
});

test('both definitions get the caller of a command (slow)', async () => {
  const store = memoryStore();
  const signed = defineMachine({
    initial: () => ({}),
    commands: { whoAmI: (_state, _input: void, context) => context.caller },
  });
  await using cluster = await testCluster({
    nodes: 1,
    machines: { signed },
    backup: { to: store },
  });
  while (cluster.node().status().backup?.newestCutMs === undefined) await cluster.advance(1_000);
  await cluster.node().service(signed).whoAmI(undefined, { caller: 'ada' });
  await cluster.advance(10_000);
  const check = { from: signed, to: signed, backup: { from: store }, machine: 'signed' };
  const { commandCount, differences } = await checkDeployment(check);
  assert.deepEqual([commandCount, differences], [1, []]);
});
