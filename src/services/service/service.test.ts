// One replica of a service, without a node: its definition, the context of its commands, its time
// and its timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../base/assert.ts';
import { encode } from '../../base/codec.ts';
import { standstillMsMax } from '../../base/log-time.ts';
import { seededRandom } from '../../base/random.ts';
import { serviceStepCodec, serviceStepType } from '../../ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../ports/state-machine.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../testing/snapshot-bytes.ts';
import { timestampAt } from '../../time/timestamp.ts';
import { type CommandContext, command, query } from '../commands/operations.ts';
import { resultOf } from '../commands/outcome.ts';
import { unchecked } from '../commands/schema.ts';
import { defineMachine, instanceOf } from '../machine.ts';
import { TimerHeap } from '../memory/timer-heap.ts';
import { effectLimits } from './context.ts';
import { keyLengthMax } from './formats.ts';

const startMs = Date.UTC(2030, 0, 1);
const fire = { type: serviceStepType, data: encode(serviceStepCodec, { kind: 'fire' }) };

function applyTo(machine: StateMachine, input: ProposalInput, atMs = 0, index = 1): unknown {
  const timestamp = timestampAt(startMs + atMs);
  const entry = { partitionId: 1, index, term: 1, timestamp, restored: false, ...input };
  return resultOf((machine.apply([entry]) as unknown[])[0]);
}

/** A service whose command `run` does what a test says, and whose command `ring` notes the time. */
function scripted(script: (context: CommandContext) => unknown) {
  const service = defineMachine({
    initial: () => ({ rung: [] as number[] }),
    events: { known: unchecked() },
    commands: {
      run: (_state, _input: undefined, context) => script(context as CommandContext),
      ring: (state, _input: undefined, { timeMs }) => state.rung.push(timeMs - startMs),
    },
  });
  const machine = service();
  const run = (atMs?: number, index?: number) =>
    applyTo(machine, service.encode({ name: 'run', input: undefined }), atMs, index);
  const dueMs = async () => (await machine.agenda?.())?.dueMs;
  return { service, machine, run, dueMs };
}

test('ids and random numbers follow from the entry alone, and never change', () => {
  const draw = ({ newId, random }: CommandContext) => [newId(), newId(), random()];
  assert.deepEqual(scripted(draw).run(), [
    '01b8dac5-b400-744a-ad9b-ceac73b8a8cb',
    '01b8dac5-b400-7865-9f07-fedc3211ce5f',
    0.4219157352751125,
  ]);
  assert.notDeepEqual(scripted(draw).run(0, 2), scripted(draw).run());
});

test('the time never goes back, and goes on after a clock that was far ahead', async () => {
  const hourMs = 3_600_000;
  const { run, machine, dueMs } = scripted(({ timeMs, setTimer }) => {
    setTimer('t', { afterMs: 1_500 }, 'ring');
    return timeMs - startMs;
  });
  assert.deepEqual([run(hourMs), run(hourMs - standstillMsMax), run(0)], [hourMs, hourMs, hourMs]);
  assert.equal(await dueMs(), startMs + 1_600);
  applyTo(machine, fire, 1_599);
  applyTo(machine, fire, 1_600);
  assert.deepEqual(machine.state.rung, [hourMs + 1_500]);
  // If the clock was right at first, its return must not move the time by another hour.
  assert.equal(run(hourMs + 2_000), hourMs + 2_000);
});

test('a command that is refused or throws leaves no timer', async () => {
  for (const end of [({ refuse }: CommandContext) => refuse('NO'), (): unknown => JSON.parse('')]) {
    const { run, dueMs } = scripted((context) => {
      context.setTimer('t', { afterMs: 1 }, 'ring');
      return end(context);
    });
    assert.throws(run, { code: /^COMMAND_(?:REFUSED|FAILED)$/ });
    assert.equal(await dueMs(), undefined);
  }
});

test('a mistake in the use of the context is a bug that names its cause', () => {
  const { countMax, lengthMax } = effectLimits;
  const times = (count: number) => (context: CommandContext) => {
    for (let at = 0; at < count; at++) context.cancelTimer('t');
  };
  scripted(times(countMax)).run();
  const mistakes: [(context: CommandContext) => unknown, RegExp][] = [
    [times(countMax + 1), /may have 10000 events and changes of timers/],
    [({ emit }) => emit('known', 'x'.repeat(lengthMax)), /1048576 characters/],
    [({ emit }) => emit('unknown', 1), /no event "unknown"/],
    [({ emit }) => emit('known', () => {}), /emit: .*function/],
    [({ setTimer }) => setTimer('t', { afterMs: 1 }, 'rign'), /no command "rign"/],
    [({ setTimer }) => setTimer('t', { afterMs: Number.NaN }, 'ring'), /finite number/],
    [({ setTimer }) => setTimer('t', { atMs: new Date() as never }, 'ring'), /finite number/],
    [({ cancelTimer }) => cancelTimer('x'.repeat(keyLengthMax + 1)), /at most 1024/],
    [({ cancelTimer }) => cancelTimer('\ud800'), /at most 1024/],
  ];
  for (const [script, message] of mistakes)
    assert.throws(scripted(script).run, (error: Error & { details: { bug: string } }) => {
      assert.match(error.message, message);
      return error.details.bug === 'apply';
    });
});

test('a snapshot has the time and the timers, in pieces of any length', async () => {
  const { service, machine, run } = scripted(({ setTimer }) =>
    setTimer('t', { afterMs: 5 }, 'ring'),
  );
  run(100);
  const bytes = await bytesOfSnapshot((await machine.snapshot?.()) ?? []);
  for (const pieceBytes of [1, 7, bytes.byteLength]) {
    const copy = service();
    await copy.restore?.({
      ...snapshotDataOf(bytes),
      async *[Symbol.asyncIterator]() {
        for (let at = 0; at < bytes.byteLength; at += pieceBytes)
          yield bytes.subarray(at, at + pieceBytes);
      },
    });
    assert.deepEqual(await bytesOfSnapshot((await copy.snapshot?.()) ?? []), bytes);
    applyTo(copy, fire, 105);
    assert.deepEqual(copy.state.rung, [105]);
  }
});

test('a service and a machine with apply do not take each other’s log or snapshot', async () => {
  const plain = defineMachine({ initial: () => ({ rung: [] }), apply: () => 0 });
  const { service, machine, run } = scripted(() => 0);
  run();
  const stopped = { code: 'APPLY_FAILED', message: /name it as `previous` of a version 2/ };
  const dataOf = async (each: StateMachine) =>
    snapshotDataOf(await bytesOfSnapshot((await each.snapshot?.()) ?? []));
  assert.throws(() => applyTo(service(), plain.encode(1)), stopped);
  await assert.rejects(async () => service().restore?.(await dataOf(plain())), stopped);
  await assert.rejects(async () => plain().restore?.(await dataOf(machine)), stopped);
});

test('a command that was renamed without a new version stops the replica', () => {
  const { service } = scripted(() => 0);
  const edited = defineMachine({ initial: () => ({}), commands: { renamed: () => 0 } });
  assert.throws(() => applyTo(edited(), service.encode({ name: 'run', input: undefined })), {
    code: 'APPLY_FAILED',
    message: /the command "run" of version 1, which this node's definition of that version lacks/,
  });
});

test('a migration that leaves out a new field fails', () => {
  const { service } = scripted(() => 0);
  const next = defineMachine({
    version: 2,
    previous: service,
    initial: () => ({ rung: [] as number[], added: 0 }),
    migrate: () => {},
    commands: {},
  });
  const machine = next();
  applyTo(machine, service.encode({ name: 'run', input: undefined }));
  const data = encode(serviceStepCodec, { kind: 'switch', version: 2 });
  assert.throws(
    () => applyTo(machine, { type: serviceStepType, data }),
    /not added the field "added"/,
  );
});

test('a keyed command that adds an entry of another key is reported as a bug', () => {
  const service = defineMachine({
    initial: () => ({ sums: new Map<string, number>() }),
    keyed: true,
    commands: {
      pay: command({ key: (_to: string) => 'ada' }, ({ sums }, to) => sums.set(to, 1).size),
    },
  });
  const machine = service();
  const bugs: string[] = [];
  must(instanceOf(machine), 'it is typed').onBug = ({ error }) => bugs.push(error.message);
  assert.equal(applyTo(machine, service.encode({ name: 'pay', input: 'ada' })), 1);
  assert.equal(bugs.length, 0);
  assert.equal(applyTo(machine, service.encode({ name: 'pay', input: 'bob' })), 2);
  assert.match(bugs.join(), /^the command pay has added or deleted an entry of another key/);
});

test('the heap of timers agrees with a sorted list', () => {
  const random = seededRandom(1);
  const heap = new TimerHeap();
  const model = new Map<string, { key: string; id: string; dueMs: number }>();
  for (let count = 0; count < 3_000; count++) {
    const isFirst = random.below(5) === 0;
    // The keys and ids are such that joining them would confuse two timers.
    const drawn = { key: '1'.repeat(random.below(8)), id: '1'.repeat(random.below(8)) };
    const { key, id } = (isFirst && heap.first()) || drawn;
    if (isFirst || random.below(4) === 0) {
      heap.delete(key, id);
      model.delete(`${key} ${id}`);
    } else {
      const timer = { key, id, dueMs: random.below(20) };
      heap.set({ ...timer, command: '', input: '' });
      model.set(`${key} ${id}`, timer);
    }
    const [first] = [...model.values()].sort(
      (a, b) => a.dueMs - b.dueMs || a.key.length - b.key.length || a.id.length - b.id.length,
    );
    assert.deepEqual(
      [heap.heap.length, heap.first()?.key, heap.first()?.id],
      [model.size, first?.key, first?.id],
    );
  }
});

test('a mistake in the definition of a service is named', () => {
  const keyed = command({ key: () => 'k' }, () => 0);
  const base = { initial: () => ({ byKey: new Map() }), commands: { keyed } };
  const previous = defineMachine({ ...base, keyed: true });
  const mistakes: [object, string][] = [
    [{ commands: { slow: async () => {} } }, 'commands'],
    [{ commands: Object.fromEntries([['then', keyed]]) }, 'commands'],
    [{ commands: { _own: keyed } }, 'commands'],
    [{ queries: { keyed: () => 0 } }, 'queries'],
    [{ keyed: true, commands: { keyless: () => 0 } }, 'commands'],
    [{ keyed: true, queries: { keyless: () => 0 } }, 'queries'],
    [{ keyed: true, initial: () => ({ total: 0 }) }, 'keyed'],
    [{ apply: () => 0 }, 'commands'],
    [{ check: () => true }, 'check'],
    [{ events: { booked: {} } }, 'events'],
    [{ migrate: () => {} }, 'migrate'],
    [{ previous, keyed: true, version: 3 }, 'version'],
    [{ previous, keyed: true, version: 2, migrate: 'ALTER TABLE' }, 'migrate'],
    [{ previous, version: 2 }, 'keyed'],
  ];
  for (const [mistake, option] of mistakes) {
    const use = () => defineMachine({ ...base, ...mistake })();
    assert.throws(use, { code: 'INVALID_OPTION', details: { option } });
  }
  for (const use of [
    () => command({ input: {} as never }, () => 0),
    () => command({}, async () => 0),
    () => query({ key: () => '', combine: () => 0 }, () => 0),
  ])
    assert.throws(use, { code: 'INVALID_OPTION' });
});
