// A signal that goes to a callback sets its flag at once. If the function does not act on it, the
// signal is not used up. Where nobody can tell, the run is stuck and nothing is undone.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Flow, type RunStatus } from '../../src/workflows/index.ts';
import { returnedCountMax } from '../../src/workflows/worker/races/borrowed-signals.ts';
import { compiled } from './compiled.ts';
import { reached, sharedStage, until, withoutHooks } from './support.ts';

const stage = sharedStage();
let count = 0;

/** A step that lasts until the signals have been sent. */
type Work = (name: string) => Promise<unknown>;
type Body = (flow: Flow, work: Work, input: never) => Promise<unknown>;

/** Sends signals during the first step, each with its position as data. */
async function outcomeOf(body: Body, signals: readonly string[], status: RunStatus = 'completed') {
  const { flows, cluster } = stage;
  const sent = Promise.withResolvers<void>();
  const log: string[] = [];
  const workflow = defineWorkflow(`borrowing-${++count}`, (flow, input: unknown) => {
    const undo = () => log.push('undone');
    const work: Work = (name) => flow.step(name, () => log.push(name) && sent.promise, { undo });
    return body(flow, work, input as never);
  });
  stage.work(workflow);
  const id = await flows.start(workflow, undefined);
  await until(cluster, () => log.length > 0);
  for (const [at, name] of signals.entries()) await flows.signal(workflow, id, name, at);
  await cluster.advance(100);
  sent.resolve();
  const { result, unreadSignals, error } = await reached(stage, [workflow, id], status);
  if (status !== 'completed') await flows.cancel(workflow, id, { force: true });
  return { result, log, unreadSignals, ...(error && { error }) };
}

type Attach = (wait: () => Promise<unknown>, code: (data: unknown) => void) => Promise<unknown>;

const attachments: Record<string, Attach> = {
  'a callback': (wait, code) => wait().then(code),
  'an async function': async (wait, code) => code(await wait()),
};

for (const [way, attach] of Object.entries(attachments))
  for (const name of ['cancel', 'the end']) {
    const title = `${way} on the wait "${name}"`;
    /** @returns the data that the code has got so far */
    const afterLostRace = async (flow: Flow): Promise<unknown[]> => {
      const got: unknown[] = [];
      const wait = () => flow.waitFor(name, { signal: 'cancel' });
      await Promise.race([attach(wait, (data) => void got.push(data)), flow.sleep('trial', 50)]);
      return got;
    };

    test(`${title} sets its flag after it has lost a race`, async () => {
      const outcome = await outcomeOf(
        async (flow, work) => {
          const got = await afterLostRace(flow);
          for (let month = 0; month < 12 && got.length === 0; month++) await work(`bill ${month}`);
        },
        ['cancel'],
      );
      assert.deepEqual(outcome, { result: undefined, log: ['bill 0'], unreadSignals: [] });
    });

    test(`${title} leaves a signal that was not acted on to the next history`, async () => {
      const outcome = await outcomeOf(
        async (flow, work, given: number | undefined) => {
          const month = given ?? 1;
          if ((await afterLostRace(flow)).length > 0 || month === 5) return month;
          await work('charge');
          await work('mail');
          return flow.continueAsNew(month + 1);
        },
        ['cancel'],
      );
      assert.deepEqual(outcome, { result: 2, log: ['charge', 'mail'], unreadSignals: [] });
    });

    test(`${title} uses up a signal that it passes on in the input`, async () => {
      const outcome = await outcomeOf(
        async (flow, work, earlier: unknown[] | undefined) => {
          const got = await afterLostRace(flow);
          if (earlier !== undefined) return [earlier, got];
          await work('charge');
          return flow.continueAsNew(got);
        },
        ['cancel'],
      );
      assert.deepEqual(outcome, { result: [[0], []], log: ['charge'], unreadSignals: [] });
    });

    test(`${title} counts a signal once that a later wait gets`, async () => {
      let besideCount = 0;
      const { result } = await outcomeOf(
        async (flow, work) => {
          const beside = flow.step('beside', () => new Promise(() => besideCount++));
          const got = await afterLostRace(flow);
          await work('remind');
          for (const at of [1, 2])
            got.push(await Promise.race([flow.waitFor(`${at}`, { signal: 'cancel' }), beside]));
          return got;
        },
        ['cancel', 'cancel'],
      );
      assert.deepEqual([result, besideCount], [[0, 1], 1]);
    });

    test(`${title} leaves a signal unread that the result does not depend on`, async () => {
      const outcome = await outcomeOf(
        async (flow, work) => {
          await afterLostRace(flow);
          await work('charge');
        },
        ['cancel'],
      );
      assert.deepEqual(outcome.unreadSignals, ['cancel']);
    });
  }

test('two flags of one lost race are both set', async () => {
  const { result } = await outcomeOf(
    async (flow, work) => {
      const flags: string[] = [];
      const flag = (signal: string) =>
        flow.waitFor(`for ${signal}`, { signal }).then(() => void flags.push(signal));
      await Promise.race([flag('pause'), flag('cancel'), flow.sleep('trial', 50)]);
      await work('bill');
      return flags;
    },
    ['pause', 'cancel'],
  );
  assert.deepEqual(result, ['pause', 'cancel']);
});

for (const keeps of ['no wait', 'the wait for the end', 'both waits'])
  test(`signals that were borrowed keep their order in a loop that keeps ${keeps}`, async () => {
    const { result } = await outcomeOf(
      async (flow, work) => {
        const items: unknown[] = [];
        let [add, end]: (Promise<unknown> | undefined)[] = [];
        for (let at = 0; ; at++) {
          if (keeps !== 'both waits') add = undefined;
          if (keeps === 'no wait') end = undefined;
          add ??= flow.waitFor(`add ${at}`, { signal: 'add' }).then((item) => ({ item }));
          end ??= flow.waitFor(`end ${at}`, { signal: 'end' }).then(() => null);
          const got = await Promise.race([end, add, flow.sleep(`idle ${at}`, 50)]);
          if (got === null) return items;
          if (got !== undefined) add = void items.push((got as { item: unknown }).item);
          await work(`turn ${at}`);
        }
      },
      ['add', 'end'],
    );
    assert.deepEqual(result, [0]);
  });

test('more signals than one write returns all stay unread', async () => {
  const signals = Array.from({ length: returnedCountMax + 2 }, (_, at) => `signal ${at}`);
  const { unreadSignals } = await outcomeOf(async (flow, work) => {
    const waits = signals.map((signal) => flow.waitFor(signal).then(() => {}));
    await Promise.race([...waits, flow.sleep('trial', 50)]);
    await work('bill');
  }, signals);
  assert.deepEqual(unreadSignals, signals);
});

/** A function that has lost its race would answer the signal with a step of its own. */
const answering = (flow: Flow, at: number) =>
  flow.waitFor(`turn ${at}`, { signal: 'add' }).then(async (item) => {
    await flow.step(`reserve ${at}`, () => {});
    return [item];
  });

test('code that has lost leaves its signal to the next turn of a loop', async () => {
  const { result } = await outcomeOf(
    async (flow, work) => {
      for (let at = 0; ; at++) {
        const items = await Promise.race([answering(flow, at), flow.sleep(`idle ${at}`, 50)]);
        if (items !== undefined) return [at, items];
        await work(`remind ${at}`);
      }
    },
    ['add'],
  );
  assert.deepEqual(result, [1, [0]]);
});

test('a run is stuck before it goes on without a signal that lost code would answer', async () => {
  const { error, ...outcome } = await outcomeOf(
    async (flow, work) => {
      await Promise.race([answering(flow, 0), flow.sleep('trial', 50)]);
      for (let month = 0; month < 12; month++) await work(`bill ${month}`);
    },
    ['add'],
    'stuck',
  );
  assert.match(error ?? '', /signal "add" has come for the wait "turn 0".* goes on to "bill 1"/);
  assert.deepEqual(outcome, { result: undefined, log: ['bill 0'], unreadSignals: ['add'] });
});

for (const [next, status] of [
  ['reads its flag', 'completed'],
  ['continues as new', 'stuck'],
  ['waits for it again', 'stuck'],
] as const)
  test(`a run whose lost branch has answered a signal is ${status} if it ${next}`, async () => {
    const { log, error = next } = await outcomeOf(
      async (flow, work) => {
        const state = { isCancelled: false };
        const watch = async (): Promise<void> => {
          await flow.waitFor('cancel');
          state.isCancelled = true;
          await flow.step('thank', () => {});
        };
        await Promise.race([watch(), flow.sleep('month', 50)]);
        await work('charge');
        if (next === 'waits for it again') return await flow.waitFor('next', { signal: 'cancel' });
        return (next === 'reads its flag' && state.isCancelled) || flow.continueAsNew();
      },
      ['cancel'],
      status,
    );
    assert.deepEqual([log, error.includes(next)], [['charge'], true]);
  });

const unraced =
  (steps: readonly string[]): Body =>
  async (flow, work, given: number | undefined) => {
    const month = given ?? 1;
    const state = { isCancelled: false };
    void flow.waitFor('cancel').then(() => Object.assign(state, { isCancelled: true }));
    await flow.sleep('month', 50);
    if (state.isCancelled || month === 5) return month;
    for (const name of steps) await work(name);
    return flow.continueAsNew(month + 1);
  };

test('a flag that nothing can have read is set again after continueAsNew', async () => {
  assert.equal((await outcomeOf(unraced(['charge']), ['cancel'])).result, 2);
});

test('a run is stuck before continueAsNew if only a step can have read its flag', async () => {
  const { error, log } = await outcomeOf(unraced(['charge', 'mail']), ['cancel'], 'stuck');
  assert.match(error ?? '', /given the signal "cancel" to a callback/);
  assert.deepEqual(log, ['charge', 'mail']);
});

const loopWith = (next: string) => `async (flow, work) => {
  const seen = [];
  for (let turn = 0; ; turn++) {
    let item;
    const next = ${next};
    await Promise.race([next('add'), next('end'), flow.sleep('idle' + turn, 50)]);
    if (item?.signal === 'end') return seen;
    if (item !== undefined) seen.push(item.data);
    await work('store' + turn);
  }
}`;

for (const way of ['compiled', 'without hooks']) {
  const target = way === 'compiled' ? 'es2016' : 'esnext';
  const signals = ['add', 'add', 'add', 'end'];

  test(`a race of callbacks loses no signal ${way}`, async (t) => {
    if (way !== 'compiled') withoutHooks(t);
    const next = `(signal) => flow.waitFor(signal + turn, { signal }).then((data) => { item = { signal, data }; })`;
    const { result } = await outcomeOf(await compiled(loopWith(next), target), signals);
    assert.deepEqual(result, [0, 1, 2]);
  });

  test(`a race of async functions ${way} is stuck, keeps its signals and undoes nothing`, async (t) => {
    if (way !== 'compiled') withoutHooks(t);
    const next = `async (signal) => { item = { signal, data: await flow.waitFor(signal + turn, { signal }) }; }`;
    const body = await compiled<Body>(loopWith(next), target);
    const { error, ...outcome } = await outcomeOf(body, signals, 'stuck');
    assert.match(error ?? '', /could still take. Wait with flow.waitForAny/);
    assert.deepEqual(outcome, { result: undefined, log: ['store0'], unreadSignals: signals });
  });
}
