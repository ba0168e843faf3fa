// What the plan tells an operator about messages that depend on each other.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lossWarnings } from './lost-message-delivery.ts';
import type { UnsettledMessage } from './messages.ts';

const common = { partitionId: 2, machine: 'shop', input: '{}', timestamp: 1 } as const;
const services = { sender: 'shop', receiver: 'shop' } as const;
const buy = {
  ...common,
  ...services,
  lost: 'receipt',
  command: 'buy',
  from: 'x',
  to: 'ada',
} as const;
const sell = { ...buy, lost: 'sending', command: 'sell', from: 'ada', to: 'hamlet' } as const;

function warned(...unsettled: UnsettledMessage[]): string {
  const losses = { unsettled, unreceived: new Map(), hasMessages: true, isComplete: true };
  return lossWarnings([], losses)
    .map(({ text }) => text)
    .join('\n');
}

test('the plan warns that the retry of a lost message may repeat one that has arrived', () => {
  const text = warned(buy, sell, { ...sell, from: 'bob' });
  assert.match(text, /^1 of them came from a key that has itself lost a message/m);
  assert.match(text, /"sell" from "ada" .*; a retry of a message to "ada" may send it again$/m);
  assert.match(text, /"sell" from "bob" .* is lost$/m);
});

test('a lost message to the same key of another service is no reason for that warning', () => {
  assert.doesNotMatch(warned({ ...buy, receiver: 'mail' }, sell), /again/);
});
