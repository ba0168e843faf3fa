// What a call with a key answers or throws has no entry of another key.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import {
  checkStep,
  type Script,
  scriptedReplica,
  transactStep,
} from '../support/scripted-replica.ts';

const initial = () => ({
  notes: new Map<string | number, string>([
    ['bob', 'secret'],
    ['ada', 'mine'],
    [7, 'seven'],
  ]),
});
type State = ReturnType<typeof initial>;
const own = new Map([['ada', 'mine']]);
const keyed = { initial, keyed: true };

const shapes: ((notes: unknown) => unknown)[] = [
  (notes) => notes,
  (notes) => ({ ok: true, deep: [[{ notes }], notes] }),
  (notes) => Object.freeze({ list: Object.freeze([notes]) }),
  (notes) => new Map([[notes, new Set([notes])]]),
  (notes) => [...Array.from({ length: 40 }, () => ({ list: [] })), { notes }],
];

function thrownBy(call: () => unknown): Error {
  try {
    call();
  } catch (error) {
    return error as Error;
  }
  return assert.fail('it has not thrown');
}

for (const [kind, options] of Object.entries({ views: {}, codec: { stateCodec: dataCodec } }))
  for (const method of ['run', 'ask'] as const)
    test(`${method} with ${kind} shows only its own entry, in a result, a refusal or an error`, () => {
      const replica = scriptedReplica({ ...keyed, ...options });
      const call = replica[method];
      for (const shape of shapes) {
        assert.deepEqual(
          call(({ notes }) => shape(notes)),
          shape(own),
        );
        const refusal = thrownBy(() => call(({ notes }, { refuse }) => refuse('NO', shape(notes))));
        assert.deepEqual(refusal.cause, shape(own));
        const error = thrownBy(() =>
          call(({ notes }) => {
            throw new AggregateError([notes], 'no', { cause: shape(notes) });
          }),
        );
        assert.doesNotMatch(inspect(error, { depth: 9, showHidden: true }), /'secret'/);
      }
      assert.deepEqual(
        call((state) => state),
        { notes: own },
      );
      assert.deepEqual(
        call(({ notes }) => notes, '7'),
        new Map([[7, 'seven']]),
      );
      assert.deepEqual(replica.state(), initial());
    });

test('the entry is as the command has left it', () => {
  const { run } = scriptedReplica(keyed);
  const refusing: Script<State> = ({ notes }, { refuse }) => {
    notes.delete('ada');
    return refuse('NO', notes);
  };
  assert.deepEqual(thrownBy(() => run(refusing)).cause, new Map());
  assert.deepEqual(
    run(({ notes }) => notes.set('ada', 'new')),
    new Map([['ada', 'new']]),
  );
});

test('a result for a resultCodec is narrowed within its instances', () => {
  class Answer {
    notes: unknown;
  }
  const encode = (answer: Answer) => dataCodec.encode([answer instanceof Answer, answer.notes]);
  const { run } = scriptedReplica({ ...keyed, resultCodec: { ...dataCodec, encode } });
  assert.deepEqual(
    run(({ notes }) => Object.assign(new Answer(), { notes })),
    [true, own],
  );
});

test('an iterator, an event, a timer or a message with the Map fails the command', () => {
  const { run } = scriptedReplica({ ...keyed, name: 'notes' });
  const scripts: Script<State>[] = [
    ({ notes }) => notes.values(),
    ({ notes }, { emit }) => emit('saved', { notes }),
    ({ notes }, { setTimer }) => setTimer('t', { afterMs: 1 }, 'run', notes),
    (state, { send }) => send({ service: 'notes', command: 'run', key: 'eve' }, state),
  ];
  for (const script of scripts) assert.throws(() => run(script), /must not use the other entries/);
});

test('a command before the step, and a service that is not keyed, give the whole Map', () => {
  const earlier = scriptedReplica(keyed, transactStep);
  for (const { run } of [earlier, scriptedReplica({ initial })])
    assert.deepEqual(
      run((state) => state),
      initial(),
    );
  earlier.step(checkStep);
  assert.deepEqual(
    earlier.run((state) => state),
    { notes: own },
  );
});
