// The worker sees which waits have lost a race, whatever stands between them and the race.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { pathLengthMax } from '../../src/workflows/worker/races/traces.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { reached, sharedStage, withoutHooks } from './support.ts';

const stage = sharedStage();
const hourMs = 3_600_000;
let count = 0;

/**
 * Gives a function these outcomes. A name tells its kind, and is a signal's by default. It runs
 * beside version 2 of the service, which lends no signals, so a wait that has lost is simply deaf.
 */
async function listeningAfter(
  body: (flow: Flow) => Promise<unknown>,
  outcomes: readonly string[],
): Promise<unknown> {
  const script = { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] };
  const replay = new Replay(defineWorkflow('w', body), script);
  replay.version = 2;
  replay.records.hasSignalWaits = true;
  await replay.advance();
  for (const name of outcomes) {
    const kind = (['sleep', 'step'] as const).find((it) => name.startsWith(it)) ?? 'signal';
    replay.addEntry({ name, kind, state: 'done', size: 1 });
    await replay.advance();
  }
  const problems = [replay.invocation.failure, replay.invocation.stuckReason()];
  assert.deepEqual(problems, Array(2).fill(undefined));
  return replay.receivingWaits();
}

type Wrap = (begin: () => Promise<unknown>, flow: Flow) => Promise<unknown>;

const payment = (flow: Flow, at: number): Promise<unknown> =>
  flow.waitFor(`payment ${at}`, { signal: 'payment' });

async function* yielding(begin: () => Promise<unknown>): AsyncGenerator {
  yield await begin();
}

const wraps: Record<string, Wrap> = {
  nothing: (begin) => begin(),
  'a callback': (begin) => begin().then((value) => ({ value })),
  'a function that awaits it': async (begin) => await begin(),
  'a function that returns it': async (begin) => begin(),
  'a function that awaits one which returns it': async (begin) => await (async () => begin())(),
  'a function with a callback': async (begin) => await begin().then((value) => value),
  'two functions': async (begin) => await (async () => await begin())().finally(() => {}),
  'a function that first awaits a plain value': async (begin) => {
    await (undefined as unknown);
    return await begin();
  },
  'a function that makes a promise of its own': async (begin) => {
    const gate = Promise.withResolvers<void>();
    await begin();
    gate.resolve();
  },
  'a function with a race of its own': async (begin) =>
    await Promise.race([begin(), new Promise(() => {})]),
  'Promise.all': (begin) => Promise.all([begin(), Promise.resolve()]),
  'a promise that is resolved with it': (begin) => new Promise((resolve) => resolve(begin())),
  'flow.map': (begin, flow) => flow.map([begin], (each) => each()),
  'a generator': (begin) => yielding(begin).next(),
};

for (const [name, wrap] of Object.entries(wraps)) {
  const remind = async (flow: Flow, at: number): Promise<void> => {
    await flow.sleep(`sleep ${at}`, '1h');
    await flow.step(`step ${at}`, () => {});
  };
  const loop = (isKept: boolean) => async (flow: Flow) => {
    let paid: Promise<unknown> | undefined;
    for (let at = 0; ; at++) {
      if (!isKept || paid === undefined) paid = wrap(() => payment(flow, at), flow);
      await Promise.race([paid, wrap(() => remind(flow, at), flow)]);
      await flow.sleep(`sleep after ${at}`, '1h');
    }
  };

  test(`a wait behind ${name} loses to a function that ends with a step`, async () => {
    const turn = ['sleep 0', 'step 0', 'sleep after 0'];
    assert.deepEqual(await listeningAfter(loop(false), turn.slice(0, 1)), { waits: ['payment 0'] });
    assert.deepEqual(await listeningAfter(loop(false), turn.slice(0, 2)), { waits: [] });
    assert.deepEqual(await listeningAfter(loop(false), turn), { waits: ['payment 1'] });
    assert.deepEqual(await listeningAfter(loop(true), turn), { waits: ['payment 0'] });
  });

  test(`a wait behind ${name} goes on beside a race in which it has no part`, async () => {
    const body = async (flow: Flow): Promise<void> => {
      const cancelled = Promise.withResolvers<void>();
      void wrap(() => payment(flow, 0), flow).catch(() => {});
      await Promise.race([cancelled.promise, wrap(() => remind(flow, 0), flow)]);
      await flow.sleep('sleep on', '1h');
    };
    assert.deepEqual(await listeningAfter(body, ['sleep 0', 'step 0']), { waits: ['payment 0'] });
  });
}

test('a wait loses a race that is written by hand', async () => {
  const body = async (flow: Flow): Promise<void> => {
    await new Promise((resolve, reject) => {
      payment(flow, 0).then(resolve, reject);
      flow.sleep('sleep 0', '1h').then(resolve, reject);
    });
    await flow.sleep('sleep on', '1h');
  };
  assert.deepEqual(await listeningAfter(body, ['sleep 0']), { waits: [] });
});

test('a promise of a subclass keeps its methods', async () => {
  class Request extends Promise<void> {
    route(): string {
      return 'payment 0';
    }
  }
  const body = (flow: Flow): Promise<unknown> => flow.waitFor(new Request(() => {}).route());
  assert.deepEqual(await listeningAfter(body, []), { waits: ['payment 0'] });
});

test('a function that has lost may still begin its wait, which takes nothing', async () => {
  const body = async (flow: Flow): Promise<void> => {
    const ask = async (at: number): Promise<unknown> => {
      await flow.step(`step ${at}`, () => {});
      return await payment(flow, at);
    };
    for (let at = 0; ; at++) await Promise.race([ask(at), flow.sleep(`sleep ${at}`, '1h')]);
  };
  const outcomes = ['sleep 0', 'step 1', 'step 0'];
  assert.deepEqual(await listeningAfter(body, outcomes), { waits: ['payment 1'] });
});

test('a wait yields to older signals while another contestant works on one', async () => {
  const body = (flow: Flow): Promise<unknown> => {
    const book = async (): Promise<never> => {
      for (let at = 0; ; at++)
        await payment(flow, at).then(() => flow.step(`step ${at}`, () => {}));
    };
    return Promise.race([book(), (async () => await flow.waitFor('close'))()]);
  };
  const busy = { waits: ['close'], yielding: ['close'] };
  assert.deepEqual(await listeningAfter(body, ['payment 0']), busy);
  const atRest = { waits: ['close', 'payment 1'] };
  assert.deepEqual(await listeningAfter(body, ['payment 0', 'step 0']), atRest);
});

test('a wait that nothing awaits so far overtakes no signal', async () => {
  const body = async (flow: Flow): Promise<unknown> => {
    const close = flow.waitFor('close');
    await flow.sleep('sleep first', '1h');
    return await Promise.race([close, payment(flow, 0)]);
  };
  assert.deepEqual(await listeningAfter(body, []), { waits: ['close'], yielding: ['close'] });
});

test('a wait that has lost still sets its flag between two steps', async () => {
  const body = async (flow: Flow): Promise<void> => {
    const order = { isCancelled: false };
    const cancelled = flow.waitFor('cancel').then(() => {
      order.isCancelled = true;
    });
    await Promise.race([cancelled, flow.sleep('sleep first', '1h')]);
    await flow.step('step pack', () => {});
    if (!order.isCancelled) await flow.step('step ship', () => {});
  };
  const listening = { waits: ['cancel'], yielding: ['cancel'] };
  assert.deepEqual(await listeningAfter(body, ['sleep first']), listening);
});

test('a function that has lost listens again if the run has nothing else', async () => {
  const body = async (flow: Flow): Promise<void> => {
    const paid = Promise.withResolvers<unknown>();
    await Promise.race([payment(flow, 0).then(paid.resolve), flow.sleep('sleep first', '1h')]);
    await paid.promise;
  };
  assert.deepEqual(await listeningAfter(body, ['sleep first']), { waits: ['payment 0'] });
});

test('a wait listens at the end of a path that is too long to follow', async () => {
  const nested = async (flow: Flow, depth: number): Promise<unknown> => {
    await (undefined as unknown);
    return await (depth === 0 ? payment(flow, 0) : nested(flow, depth - 1));
  };
  const body = (flow: Flow): Promise<unknown> => nested(flow, 20 * pathLengthMax);
  assert.deepEqual(await listeningAfter(body, []), { waits: ['payment 0'] });
});

test('without the hooks of V8, a race of waits is seen, and a hidden one is refused', async (t) => {
  withoutHooks(t);
  const body = (name: string) => async (flow: Flow) => {
    for (let at = 0; ; at++) {
      const paid = wraps[name]?.(() => payment(flow, at), flow);
      await Promise.race([paid, flow.sleep(`sleep ${at}`, '1h')]);
    }
  };
  for (const name of ['nothing', 'a callback'])
    assert.deepEqual(await listeningAfter(body(name), ['sleep 0']), { waits: ['payment 1'] });
  await assert.rejects(
    listeningAfter(body('a function that awaits it'), ['sleep 0']),
    /could still take/,
  );
});

/** Signals a run during the hour that follows its first. @returns its result */
async function resultOf(body: (flow: Flow, isSecond?: boolean) => Promise<unknown>) {
  const { flows, cluster } = stage;
  const workflow = defineWorkflow(`plain-${++count}`, body);
  stage.work(workflow);
  const id = await flows.start(workflow, false);
  await cluster.advance(1.5 * hourMs);
  await flows.signal(workflow, id, 'payment', 30);
  await cluster.advance(2 * hourMs);
  return (await reached(stage, [workflow, id], 'completed')).result;
}

test('what a wait returns to a race that is over goes to the next wait for its signal', async () => {
  const result = await resultOf(async (flow) => {
    await Promise.race([flow.waitFor('payment').then(String), flow.sleep('deadline', '1h')]);
    await flow.sleep('grace', '1h');
    return await payment(flow, 2);
  });
  assert.equal(result, 30);
});

test('what a wait returns to a race that is over is kept when the run continues as new', async () => {
  const result = await resultOf(async (flow, isSecond) => {
    const paid = flow.waitFor('payment').then(String);
    if (isSecond) return await paid;
    await Promise.race([paid, flow.sleep('deadline', '1h')]);
    await flow.sleep('grace', '1h');
    return await flow.continueAsNew(true);
  });
  assert.equal(result, '30');
});

test('a signal that has set a flag after its race is not given twice', async () => {
  const result = await resultOf(async (flow) => {
    const payments: unknown[] = [];
    const book = (cents: unknown): void => void payments.push(cents);
    await Promise.race([flow.waitFor('payment').then(book), flow.sleep('deadline', '1h')]);
    await flow.sleep('grace', '1h');
    await Promise.race([payment(flow, 2).then(book), flow.sleep('last deadline', '1h')]);
    return payments;
  });
  assert.deepEqual(result, [30]);
});
