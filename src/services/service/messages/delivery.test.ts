// A batch runs each message once and in its sender's order, and answers or keeps those that fail.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type MessageStore,
  messageStore,
  relayed,
  timestamp,
} from '../../../../test/support/message-store.ts';
import { allHashes, uniformSpans } from '../../../base/hash-spans.ts';
import { thresholds } from '../../../base/thresholds.ts';
import type { StoredValue } from '../../commands/kept-cause.ts';
import { Failure } from '../../commands/outcome.ts';
import { decodeValue } from '../formats.ts';
import { addRecord } from '../journal.ts';
import { type Batch, messageLimits, type Relayed, tooEarly } from '../message-formats.ts';
import { allHeldBack, applyMessageStep } from './delivery.ts';
import { addMessage, isBlockedByOutbox, noteSender } from './outgoing-messages.ts';

function batchOf(messages: Relayed[], more: Partial<Batch> = {}): Batch {
  const positions = uniformSpans(Math.max(...messages.map(({ position }) => position)));
  const sender = { service: 'shop', space: 1, positions, unsentBytes: 0 };
  return { kind: 'batch', ...sender, range: allHashes, lastVersion: 1, messages, ...more };
}

/** @returns the report, if there is one */
function receive(bank: MessageStore, messages: Relayed[], more: Partial<Batch> = {}) {
  return applyMessageStep(bank, batchOf(messages, more))?.error.details;
}

const inputsOf = ({ runs }: MessageStore): string => runs.map(({ input }) => input).join();

function refused(refusal: string, cause?: StoredValue): Failure {
  return new Failure({ code: 'COMMAND_REFUSED', message: 'no', details: { refusal }, cause });
}

function thrown(details = {}): Failure {
  return new Failure({ code: 'COMMAND_FAILED', message: 'it threw', details });
}

/** Adds a message of the receiver's own. */
function send(bank: MessageStore, key = 'bob', more = {}, service = 'shop'): void {
  addMessage(bank, key, { service, message: { command: 'ship', key: 'x', input: '', ...more } });
}

test('a message runs once, although batches are repeated, late or overlap', () => {
  const bank = messageStore();
  for (const positions of [[1, 2], [1, 2], [2, 3], [1], [3, 4]])
    assert.equal(
      receive(
        bank,
        positions.map((each) => relayed(each)),
      ),
      undefined,
    );
  receive(bank, [relayed(1)], { space: 2 });
  assert.equal(inputsOf(bank), '1,2,3,4,1');
});

test('a command gets the key, the caller and the input that its version has parsed', () => {
  const bank = messageStore();
  const parsed = { firstVersion: 0, inputs: ['"old"', '"new"'], caller: 'me', hops: 2 };
  const answer = { command: 'note', refusal: '["NO"]' };
  receive(bank, [relayed(1, parsed), relayed(2, { command: 'note' }), relayed(3, answer)]);
  assert.deepEqual(
    bank.runs.map(({ ordinal, key, input, caller, message }) => [
      ordinal,
      key,
      input,
      caller,
      message,
    ]),
    [
      [0, 'bob', '"new"', 'me', { refusal: undefined, hops: 2 }],
      [1, '', '2', undefined, { refusal: undefined, hops: 0 }],
      [2, 'bob', '3', undefined, { refusal: '["NO"]', hops: 0 }],
    ],
  );
  assert.throws(() => receive(bank, [relayed(4, { command: 'gone' })]), { code: 'APPLY_FAILED' });
});

test('a message that must wait holds back only the later ones of its sender', () => {
  const bank = messageStore();
  const early = relayed(2, { firstVersion: 2 });
  const [later, other] = [relayed(3), relayed(4, { fromHash: 11 })];
  const report = { held: [1, 2], answered: [], reason: 'it runs version 1' };
  assert.deepEqual(receive(bank, [relayed(1), early, later, other]), report);
  assert.equal(inputsOf(bank), '1,4');
  assert.deepEqual(receive(bank, [relayed(2)], { lastVersion: 0 })?.held, [0]);
  receive(bank, [relayed(1), relayed(2), later, other]);
  assert.equal(inputsOf(bank), '1,4,2,3');
});

test('a report has both the held and the answered messages', () => {
  const bank = messageStore();
  const messages = [relayed(1, { onRefusal: 'back' }), relayed(2, { firstVersion: 2 })];
  const { held, answered } = receive(bank, messages, { skipped: [0] }) ?? {};
  assert.deepEqual([held, answered], [[1], [0]]);
});

test('messages wait while a consumer guards a full journal', () => {
  const bank = messageStore({ journal: { bytesMax: 1 } });
  const consumer = { name: 'mails', isHold: false, positions: uniformSpans(1), claims: [] };
  Object.assign(bank.store.header.marks, { consumers: [{ ...consumer, guarded: ['event'] }] });
  addRecord(bank.store, bank, { key: 'bob', kind: 'event', name: 'paid', data: '' });
  const { held, reason } = receive(bank, [relayed(1)]) ?? {};
  assert.deepEqual([held, reason], [[0], 'its journal is full for the consumer "mails"']);
});

test('a batch before the upgrade of the journal is held as a whole', () => {
  const { code, details } = allHeldBack(batchOf([relayed(1), relayed(2)])).error;
  assert.deepEqual([code, details.held, details.answered], ['REQUEST_REFUSED', [0, 1], []]);
});

test('a message that fails is kept for an operator, and only the first error is logged', () => {
  const bank = messageStore();
  bank.outcomes
    .set('35', refused('POOR', { lacking: 5 }))
    .set('36', thrown())
    .set('37', thrown());
  bank.outcomes.set('38', thrown({ bug: 'result' }));
  const rejected = { inputs: [{ code: 'INVALID_ARGUMENT', reason: 'too small' }] };
  const messages = [...[35, 36, 37, 38, 39].map((each) => relayed(each)), relayed(40, rejected)];
  assert.equal(receive(bank, messages, { skipped: [4] }), undefined);
  const [first, ...others] = bank.recorded('failed');
  const data = JSON.stringify({ command: 'pay', key: 'bob', input: '35', timestamp });
  assert.deepEqual(first, {
    ...{ id: '1-a-z', attempt: 1, error: 'POOR', details: { lacking: 5 } },
    from: { service: 'shop', key: 'ann' },
    record: { kind: 'message', name: '', timeMs: 0, data },
  });
  const codes = ['COMMAND_FAILED', 'COMMAND_FAILED', 'COMMAND_SKIPPED', 'INVALID_ARGUMENT'];
  assert.deepEqual([others.map(({ error }) => error), inputsOf(bank)], [codes, '35,36,37,38']);
  const fields = { partitionId: 1, index: 1, command: 'pay', key: 'bob', error: 'it threw' };
  assert.deepEqual(bank.logged, [{ level: 'warn', name: 'message-failed', fields }]);
});

test('a refusal goes back to its sender, who must keep the message until then', () => {
  const bank = messageStore();
  bank.outcomes.set('1', refused('POOR', 5));
  const messages = [1, 2].map((each) => relayed(each, { onRefusal: 'back', caller: 'me' }));
  send(bank, 'bob', { answers: 2, key: 'ann' }, 'another');
  const report = { held: [], answered: [0], reason: '' };
  assert.deepEqual([receive(bank, messages), receive(bank, messages)], [report, report]);
  assert.deepEqual(bank.recorded('message').slice(1), [
    {
      ...{ command: 'back', key: 'ann', input: '1', caller: 'me', refusal: '["POOR",5]' },
      ...{ answers: 1, hops: 1, timestamp },
    },
  ]);
  const delivered = [
    bank.store.header.marks.lastPosition,
    'bob',
    'back',
    'ann',
    10,
    timestamp,
  ] as const;
  applyMessageStep(bank, { kind: 'forget', messages: [delivered] });
  assert.deepEqual([receive(bank, messages), bank.recorded('failed')], [undefined, []]);
});

test('an answer deletes the message that it answers, and no other', () => {
  const bank = messageStore();
  for (const input of ['first', 'second']) send(bank, 'bob', { input });
  const answers = bank.store.header.marks.lastPosition;
  receive(bank, [relayed(7, { answers: answers - 1, key: 'other' }), relayed(8, { answers })]);
  assert.deepEqual(
    bank.recorded('message').map(({ input }) => input),
    ['first'],
  );
});

test('a reply has the result if that can be sent, and says what was asked if it has run', () => {
  const replyTo = (outcome: unknown, more: Partial<Relayed> = { version: 1 }): unknown[] => {
    const bank = messageStore();
    bank.outcomes.set('1', outcome);
    receive(bank, [relayed(1, { onRefusal: 'back', tag: '"tag"', ...more })]);
    const [{ input, refusal, asked } = {}] = bank.recorded('message');
    assert.deepEqual([input, bank.logged], ['"tag"', []]);
    return [decodeValue(refusal as string), asked];
  };
  const asked = { command: 'pay', input: '1' };
  const longest = 'x'.repeat(messageLimits.lengthMax - 2);
  for (const result of [7, longest]) assert.deepEqual(replyTo(result), [['', result], asked]);
  for (const result of [`${longest}x`, () => {}, thrown({ bug: 'result' })])
    assert.deepEqual(replyTo(result), [['RESULT_UNAVAILABLE'], asked]);
  assert.deepEqual(replyTo(refused('POOR')), [['POOR'], undefined]);
  assert.deepEqual(replyTo(undefined, {}), [[''], undefined]);
  const early = { version: 2, inputs: [{ code: tooEarly, reason: 'later' }] };
  assert.deepEqual(replyTo(7, early), [[tooEarly, 'later'], undefined]);
});

test('without room for failed messages, only those that can be answered run', () => {
  const probe = messageStore();
  receive(probe, [relayed(1)], { skipped: [0] });
  const bank = messageStore({ journal: { bytesMax: probe.store.journal.tally.bytes.failed } });
  const messages = [relayed(1), relayed(2, { onRefusal: 'back' }), relayed(3)];
  const { held, reason } = receive(bank, messages, { skipped: [0] }) ?? {};
  assert.deepEqual([held, inputsOf(bank)], [[2], '2']);
  assert.match(String(reason), /no room for further failed/);
});

test('a full partition holds back commands that send, unless their sender is as full', () => {
  const probe = messageStore();
  send(probe);
  const bytesMax = probe.store.journal.tally.bytes.message;
  const bank = messageStore({ journal: { bytesMax } });
  for (const name of ['pay', 'audit', 'pay']) noteSender(bank.store, name);
  assert.deepEqual(bank.store.header.messages?.senders, ['audit', 'pay']);
  const lacking = () =>
    ['pay', 'note'].filter((name) => isBlockedByOutbox(bank.store, bank.version, name));
  assert.deepEqual([lacking(), receive(bank, [relayed(1)])], [[], undefined]);
  send(bank);
  assert.deepEqual(lacking(), ['pay']);
  const messages = [relayed(2, { command: 'note' }), relayed(3, { refusal: '["NO"]' }), relayed(4)];
  const { held, reason } = receive(bank, messages, { unsentBytes: bytesMax - 1 }) ?? {};
  assert.deepEqual([held, reason], [[2], 'it has too many unsent messages of its own']);
  assert.equal(receive(bank, messages, { unsentBytes: bytesMax }), undefined);
});

test('a long chain of messages is noted, and still runs', () => {
  const bank = messageStore();
  const hops = thresholds.messageHops;
  receive(bank, [relayed(1, { hops: hops - 1 })]);
  assert.equal(bank.instance.longChain, undefined);
  receive(bank, [relayed(2, { hops })]);
  const chain = { command: 'pay', hops, timeMs: Date.UTC(2030, 0, 1) };
  assert.deepEqual([bank.instance.longChain, inputsOf(bank)], [chain, '1,2']);
});
