// Which wait gets a signal, and which signal goes to a second wait. The traces are made by hand;
// test/workflows/races.test.ts has whole functions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Change, Listening } from '../service/state.ts';
import { type Activity, holdBackLimits, Listeners } from './listeners.ts';
import type { RequestedTask, Task } from './tasks.ts';
import { type PendingResult, Tracer } from './tracer.ts';
import { newTrace } from './traces.ts';

const idle: Activity = { busyRound: undefined, isIdle: true };
const busy: Activity = { busyRound: 1, isIdle: false };

/** What a function does, and what happens to it. Each outcome begins a round. */
class Scene {
  readonly tracer = new Tracer();
  readonly listeners = new Listeners(this.tracer);
  /** The signals that went to a later wait, after one that had lost. */
  readonly passedOn: unknown[] = [];

  constructor() {
    this.tracer.round = 1;
  }

  ask(task: Task): RequestedTask {
    const pendingResult = { trace: newTrace('answer') } as PendingResult;
    const asked = { task, pendingResult, round: this.tracer.round, historyLength: 0 };
    const outcome = this.listeners.add(asked);
    if (outcome !== undefined) this.passedOn.push(outcome.value);
    return asked;
  }

  /** A wait that nothing uses. Its signal is the first letter of its name. */
  wait(name: string, afterMs?: number): RequestedTask {
    const wait = { target: name.slice(0, 1), size: 0, ...(afterMs !== undefined && { afterMs }) };
    return this.ask({ name, kind: 'signal', wait });
  }

  /** A wait that the function has put into a race, which is over if `isLost`. */
  racing(name: string, isLost: boolean): RequestedTask {
    const asked = this.wait(name);
    const { trace } = asked.pendingResult;
    trace.lastRound = this.tracer.round;
    const by = isLost ? this.tracer.root : newTrace('contest');
    trace.uses.push({ kind: 'contest', by, isLost: () => isLost });
    return asked;
  }

  /** A wait that has lost a race, and has a callback. */
  loser(name: string): RequestedTask {
    const asked = this.racing(name, true);
    asked.pendingResult.trace.uses.push({ kind: 'then', by: newTrace('callback') });
    return asked;
  }

  end(asked: RequestedTask, value?: string, state: Change['state'] = 'done'): void {
    this.tracer.round += 1;
    this.listeners.noteOutcome(asked, { ...asked.task, state, value } as Change);
  }

  /** Ends a wait whose value goes only to a race that is over. */
  drop(asked: RequestedTask, value: string, state?: Change['state']): void {
    this.end(asked, value, state);
    asked.pendingResult.trace.hasValueDropped = true;
  }

  pass(kind: 'step' | 'sleep', count: number): void {
    for (let at = 0; at < count; at++) this.end(this.ask({ name: kind, kind }));
  }

  listening(activity: Activity): Listening {
    return this.listeners.receivingWaits(activity);
  }
}

test('a signal that went to a race that was over goes to one later wait', () => {
  const scene = new Scene();
  scene.drop(scene.loser('a1'), 'first');
  assert.deepEqual(scene.listeners.dropped(), [{ name: 'a', data: 'first' }]);
  scene.tracer.round += 1;
  for (const name of ['b1', 'a2', 'a3']) scene.wait(name);
  assert.deepEqual([scene.passedOn, scene.listeners.dropped()], [['first'], []]);
});

test('a signal is not given again if the function may have seen it', () => {
  const cases: Record<string, (scene: Scene) => void> = {
    'its wait had not lost': (scene) => scene.drop(scene.racing('a1', false), 'x'),
    'its wait has timed out': (scene) => scene.drop(scene.loser('a1'), 'x', 'failed'),
    'its callback has returned nothing': (scene) => scene.end(scene.loser('a1'), 'x'),
    'its callback has begun a step'(scene) {
      scene.drop(scene.loser('a1'), 'x');
      scene.pass('step', 1);
    },
    'its wait was used again'(scene) {
      const asked = scene.loser('a1');
      scene.drop(asked, 'x');
      asked.pendingResult.trace.lastRound = scene.tracer.round;
    },
  };
  for (const [name, play] of Object.entries(cases)) {
    const scene = new Scene();
    play(scene);
    assert.deepEqual(scene.listeners.dropped(), [], name);
    scene.tracer.round += 1;
    scene.wait('a2');
    assert.deepEqual(scene.passedOn, [], name);
  }
});

test('only the waits of earlier rounds stand in the way of a new one', () => {
  const scene = new Scene();
  const first = scene.loser('a1');
  assert.deepEqual(scene.listeners.earlierFor(['a']), []);
  scene.pass('step', 1);
  assert.deepEqual(scene.listeners.earlierFor(['b', 'a']), [first]);
});

test('a wait that has lost listens only if it has a callback, and no later wait has begun', () => {
  const scene = new Scene();
  scene.racing('a', true);
  scene.loser('b');
  assert.deepEqual(scene.listening(idle), { waits: ['b'] });
  scene.end(scene.wait('b2'));
  assert.deepEqual(scene.listening(idle), { waits: [] });
});

test('a wait that is wanted gets the signal before a later one that has lost', () => {
  const scene = new Scene();
  scene.racing('a1', false);
  scene.loser('a2');
  assert.deepEqual(scene.listening(idle), { waits: ['a1'] });
});

test('a wait that has lost is held back for a number of sleeps, counted from its last use', () => {
  const scene = new Scene();
  scene.pass('sleep', 5);
  scene.loser('a1');
  scene.pass('step', holdBackLimits.sleepsMax);
  scene.pass('sleep', holdBackLimits.sleepsMax - 1);
  assert.deepEqual(scene.listening(busy), { waits: [] });
  scene.pass('sleep', 1);
  assert.deepEqual(scene.listening(busy), { waits: ['a1'] });
});

test('an unused wait lets older signals go first, unless it has a timeout', () => {
  const scene = new Scene();
  scene.wait('a');
  scene.wait('b', 1_000);
  assert.deepEqual(scene.listening(idle), { waits: ['a', 'b'], yielding: ['a'] });
});

test('a wait yields for a number of rounds after its last use, or after the last signal', () => {
  for (const isSignalLast of [false, true]) {
    const scene = new Scene();
    scene.pass('step', 5);
    scene.racing('a', false);
    if (isSignalLast) scene.end(scene.wait('b'));
    scene.pass('step', holdBackLimits.roundsMax - 1);
    assert.deepEqual(scene.listening(busy), { waits: ['a'], yielding: ['a'] });
    scene.pass('step', 1);
    assert.deepEqual(scene.listening(busy), { waits: ['a'] });
  }
});

test('an awaited wait yields to the work on another signal, unless it was awaited since', () => {
  const scene = new Scene();
  const { trace } = scene.wait('a').pendingResult;
  trace.uses.push({ kind: 'await', by: scene.tracer.root });
  trace.lastRound = scene.tracer.round;
  scene.end(scene.wait('b'));
  const working = { busyRound: scene.ask({ name: 's', kind: 'step' }).round, isIdle: false };
  assert.deepEqual(scene.listening(working), { waits: ['a'], yielding: ['a'] });
  trace.lastRound = scene.tracer.round;
  assert.deepEqual(scene.listening(working), { waits: ['a'] });
});
