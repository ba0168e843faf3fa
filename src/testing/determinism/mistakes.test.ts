// Each way to test a machine names the clock, randomness and a read that changes the state, and
// lets correct machines pass.

import assert from 'node:assert/strict';
import { randomBytes, randomInt, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { withHostSources } from '../../base/sources.ts';
import type { Codec, StateMachine } from '../../ports/state-machine.ts';
import { defineMachine, type Machine } from '../../services/machine.ts';
import { dataCodec } from '../../services/table/data-codec.ts';
import { checkMachine } from '../contracts/state-machine/check-machine.ts';
import { stateMachineContract } from '../contracts/state-machine/contract.ts';
import { simulate } from '../simulation/run/simulate.ts';

interface State {
  items: number[];
  marks: Map<string, unknown>;
}
type List = Machine<State, number, unknown>;
type Reader = (state: Readonly<State>) => unknown;

const initial = (): State => ({ items: [], marks: new Map() });
const sorting: Reader = ({ items }) => items.sort((a, b) => a - b);

function listWith(mark: () => unknown, query: Reader = () => 0): List {
  return defineMachine({
    initial,
    apply(state, item: number) {
      state.items = [...state.items.slice(-4), item];
      state.marks.set('last', mark());
    },
    queries: { query },
  });
}

/** As a machine of bytes would, it gets the `Date` and the `Math.random` of the host. */
function unguardedListWith(mark: () => unknown): List {
  return listWith(() => withHostSources(mark));
}

async function checked(list: List, read: Reader = () => 0): Promise<string> {
  const checking = checkMachine(list, { commands: [3, 1, 2], reads: [read] });
  return checking.then(() => '', String);
}

async function contracted(machine: () => StateMachine): Promise<string> {
  const bodies: (() => Promise<void>)[] = [];
  const command = (random: { below(end: number): number }) =>
    listWith(() => 0).encode(random.below(100));
  stateMachineContract(
    { test: (name, body) => name.startsWith('neither') && bodies.push(body) },
    async () => ({ machine, command }),
    { seeds: [1], commandsPerSeed: 20 },
  );
  return (await Promise.all(bodies.map((body) => body().then(() => '', String)))).join('');
}

async function simulated(list: List, read: Reader = () => 0): Promise<string> {
  const { report = '' } = await simulate({
    ...{ seed: 1, nodes: 3, partitions: 1, clients: 2, faults: 'calm', durationMs: 1_500 },
    settings: { tickMs: 50, electionTicks: 6 },
    stateMachine: list,
    workload: {
      next(random) {
        const common = { partitionId: 1, input: random.below(100) };
        return random.below(2) === 0
          ? { ...common, kind: 'write', ...list.encode(common.input), output: () => 0 }
          : { ...common, kind: 'read', output: ({ state }) => read(state) };
      },
    },
  });
  return report;
}

const sources: [string, () => unknown][] = [
  ['Date.now', () => Date.now() > 1_000],
  ['new Date', () => new Date().getFullYear()],
  ['Date', () => Date().slice(11, 15)],
  ['performance.now', () => Math.abs(performance.now() - performance.now()) > 1_000],
  ['process.hrtime.bigint', () => process.hrtime.bigint()],
  ['Math.random', () => Math.random() < 1e-12],
  ['Math.random', () => Math.floor(Math.random() * 10) === 5],
  ['crypto.randomUUID', () => randomUUID()],
  ['crypto.randomUUID', () => crypto.randomUUID().startsWith('00000')],
  ['crypto.randomInt', () => randomInt(1e9) === 0],
  ['crypto.randomBytes', () => randomBytes(4).readUInt32BE() === 0],
  ['crypto.getRandomValues', () => crypto.getRandomValues(new Uint32Array(1))[0]],
];

test('a source that reaches the state is named, with its caller and the path (slow)', async () => {
  for (const [name, mark] of sources) {
    const inInitial = defineMachine({ initial: () => ({ ...initial(), at: mark() }), apply() {} });
    for (const check of [checked, contracted]) {
      const message = await check((/Date|Math/.test(name) ? unguardedListWith : listWith)(mark));
      assert.match(message, new RegExp(`calls ${name}\\(\\) at .*mistakes\\.test\\.ts`));
      assert.match(message, /differ at \$\.marks\.get\('last'\)/);
      assert.match(await check(inInitial as never), /from the beginning.* at \$\.at/);
    }
  }
});

test('a simulation names the source, whether its replicas have differed or not (slow)', async () => {
  const rare = await simulated(unguardedListWith(() => Math.random() < 1e-12));
  assert.match(rare, /depends on randomness\n.*\$\.marks\.get\('last'\)/);
  assert.match(await simulated(listWith(() => randomUUID())), /it calls crypto\.randomUUID\(\)/);
});

test('a machine of bytes that reads the clock after an await is found', async () => {
  const machine = (): StateMachine => {
    let year = 0;
    return {
      async apply() {
        await Promise.resolve();
        year = new Date().getFullYear();
      },
      snapshot: () => Buffer.from(`year ${year}`),
    };
  };
  assert.match(await contracted(machine), /depends on the clock\n.*'year 1970' and 'year 21/);
});

test('a query or a read that sorts the state is named (slow)', async () => {
  const [plain, withQuery] = [listWith(() => 0), listWith(() => 0, sorting)];
  assert.match(await checked(plain, sorting), /reads\[0\] may only read the state.* sort\(\)/);
  assert.match(await checked(withQuery), /the query "query" may only read the state/);
  const stateCodec = dataCodec as Codec<State>;
  const withoutViews = defineMachine({ ...withQuery.definition, stateCodec });
  assert.match(await contracted(withoutViews), /the query .* changes the state at \$\.items/);
  assert.match(await simulated(plain, sorting), /the read \d+ changes the state at \$\.items/);
  const inOrder = checkMachine(plain, { commands: [1, 2], reads: [sorting] });
  await assert.rejects(inOrder, /it calls sort\(\)/);
});

test('a machine that only measures its time passes, and the true functions come back (slow)', async () => {
  const globals = () => [Date, Date.now, Math.random, randomUUID, process.hrtime];
  const before = globals();
  let spentMs = 0;
  const list = listWith(() => {
    spentMs += performance.now() - Date.now();
    return new Date(5);
  });
  const copying: Reader = ({ items }) => structuredClone(items).sort((a, b) => a - b);
  const all = [checked(list, copying), contracted(list), simulated(list, copying)];
  assert.deepEqual(await Promise.all(all), ['', '', '']);
  assert.notEqual(spentMs, 0);
  assert.deepEqual(globals(), before);
});

test('a typed machine keeps the whole contract', async () => {
  const list = listWith(() => 0);
  const bodies: (() => Promise<void>)[] = [];
  stateMachineContract(
    { test: (_name, body) => bodies.push(body) },
    async () => ({ machine: list, command: (random) => list.encode(random.below(100)) }),
    { seeds: [1], commandsPerSeed: 30 },
  );
  for (const body of bodies) await body();
});

test('only checkMachine refuses randomness that has changed nothing, and a loop over it ends', async () => {
  const list = listWith(() => {
    while (Math.random() < 0.5);
  });
  assert.equal(await contracted(list), '');
  assert.match(await checked(list), /depends on randomness/);
});

test('checkMachine finds a variable outside the state, a bug in apply and a lossy snapshot, and allows a refusal', async () => {
  let count = 0;
  assert.match(await checked(listWith(() => count++)), /outside its state.*\n.*\$\.marks/);
  assert.match(await checked(listWith(() => (0).toFixed(-1))), /bug at commands\[0\], 3: Range/);
  assert.equal(await checked(listWith(() => assert.fail('refused'))), '');
  const stateCodec = {
    encode: ({ items }: State) => Uint8Array.from(items),
    decode: (bytes: Uint8Array) => ({ ...initial(), items: [...bytes] }),
  };
  const lossy = defineMachine({
    initial,
    apply: ({ items, marks }, item: number) => items.push(marks.set(`${item}`, 0).size),
    stateCodec,
  });
  assert.match(await checked(lossy), /restored from a snapshot differs at \$\.items\[1\]: 2 and 1/);
});

test('checkMachine gives queries their arguments, and refuses a check that would try nothing', async () => {
  const machine = defineMachine({
    initial,
    apply: ({ items }, item: number) => items.push(item),
    queries: { take: ({ items }: State, count: number) => count > 0 && items.splice(0, count) },
  });
  await checkMachine(machine, { commands: [1], queries: { take: [0] } });
  await assert.rejects(checkMachine(machine, { commands: [1], queries: { take: [1] } }), /"take"/);
  const commands = [1];
  const wrongs = [undefined, { commands: [] }, { commands, read: [] }, { commands, reads: [1] }];
  for (const wrong of [...wrongs, { commands, queries: { other: [] } }])
    await assert.rejects(checkMachine(machine, wrong as never), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(checkMachine({} as never, { commands }), { code: 'INVALID_ARGUMENT' });
});
