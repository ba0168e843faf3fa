// What a partition does with the messages that a recovery lists.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type MessageStore,
  messageStore,
  relayed,
} from '../../../../test/support/message-store.ts';
import { allHashes, uniformSpans } from '../../../base/hash-spans.ts';
import { command } from '../../commands/operations.ts';
import { unchecked } from '../../commands/schema.ts';
import { firstMarks } from '../journal-watermarks.ts';
import type { Relayed } from '../message-formats.ts';
import { applyRecovery } from './recovered-messages.ts';

const afterRecovery = Symbol.for('kommander.afterRecovery');

function recover(bank: MessageStore, lost: Relayed[], hasLostWrites?: boolean): void {
  const messages = lost.map((each) => ({ ...each, service: 'shop', space: 1 }));
  applyRecovery(bank, bank.versions, { kind: 'recovery', messages, hasLostWrites });
}

function keptOf(bank: MessageStore): string[] {
  return bank.recorded('failed').map(({ id, error }) => `${String(id)} ${String(error)}`);
}

test('a message above its mark is kept for an operator, and does not run', () => {
  const bank = messageStore();
  const receipts = [{ space: 1, ...allHashes, positions: uniformSpans(1) }];
  Object.assign(bank.store.header, { messages: { senders: [], receipts }, marks: firstMarks() });
  recover(bank, []);
  assert.deepEqual(bank.store.header.marks, firstMarks(), 'an earlier release can still read it');
  recover(bank, [relayed(1), relayed(2)], true);
  assert.deepEqual([keptOf(bank), bank.runs], [['1-a-2 LOST_IN_RECOVERY'], []]);
});

test('lost messages take half of the room for failed ones at most', () => {
  const probe = messageStore();
  recover(probe, [relayed(1)]);
  const bank = messageStore({ journal: { bytesMax: 4 * probe.store.journal.tally.bytes.failed } });
  recover(bank, [relayed(1), relayed(2), relayed(3)]);
  assert.equal(keptOf(bank).length, 2);
});

test('a service that is made for recoveries runs the lost messages that need no schema', () => {
  const commands = { pay: () => {}, checked: command({ input: unchecked() }, () => {}) };
  const bank = messageStore({ commands, [afterRecovery]: 'absent' });
  (bank.store.state as Map<string, number>).set('x', 0);
  const checked = { command: 'checked' };
  const runnable = [relayed(1, { tag: '"tag"' }), relayed(2, { ...checked, refusal: '["NO"]' })];
  recover(bank, [...runnable, relayed(3, checked), relayed(4, { command: 'gone' })], true);
  assert.deepEqual(
    bank.runs.map(({ input }) => input),
    ['1', '2'],
  );
  assert.deepEqual(keptOf(bank), ['1-a-3 LOST_IN_RECOVERY', '1-a-4 LOST_IN_RECOVERY']);
});

test('after the last step, such a service tells each of its keys, in their order', () => {
  const bank = messageStore({ [afterRecovery]: 'note' });
  (bank.store.state as Map<string, number>).set('y', 0).set('x', 0);
  recover(bank, []);
  recover(bank, [relayed(1)], false);
  assert.deepEqual(
    bank.runs.slice(1).map(({ ordinal, command, key, input }) => [ordinal, command, key, input]),
    [
      [1, 'note', 'x', '{"key":"x","hasLostWrites":false}'],
      [2, 'note', 'y', '{"key":"y","hasLostWrites":false}'],
    ],
  );
});
