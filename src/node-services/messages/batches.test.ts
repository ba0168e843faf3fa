// The positions of a batch cover every message that it has, and none that stays behind.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { relayed } from '../../../test/support/message-store.ts';
import { allHashes, spanAt } from '../../base/hash-spans.ts';
import type { Api } from '../../node/api/state/context.ts';
import { messageLimits, type Relayed } from '../../services/service/message-formats.ts';
import type { Recipient, Relay } from '../state.ts';
import { messageEntryBytesMax, nextBatch } from './batches.ts';

/** A relay of the hashes below 1,000, with these messages for one recipient in version 1. */
function relayWith(
  messages: readonly Relayed[],
  entryBytesMax = 1_048_576,
  frameBytesMax?: number,
) {
  const settings = { electionTicks: 10, entryBytesMax };
  const peers = { settings, transport: {}, table: new Map([['b', { frameBytesMax }]]) };
  const api = { node: { tickCount: 0 }, settings, peers } as unknown as Api;
  const termRuns = [1, 2, 3, 4, 5, 6].map((term) => ({ firstIndex: 10 * term, term }));
  const relay = {
    partition: { id: 1, raft: { log: { termRuns } }, applyState: { lastApplied: 50 } },
    range: { fromHash: 0, endHash: 1_000 },
    parsing: new Map(),
    unparsed: new Map(),
  } as unknown as Relay;
  const recipient = {
    ...{ range: allHashes, version: 1, lastVersion: 2, failureCount: 0 },
    queue: new Set(messages),
    blockedPositions: new Map(),
  } as Recipient;
  /** The positions of the messages, and the marks that they give to some hashes. */
  const next = (...hashes: number[]): string | undefined => {
    const batch = nextBatch(api, relay, recipient);
    if (batch === undefined) return undefined;
    const marks = hashes.map((hash) => spanAt(batch.positions, hash).value);
    return `${batch.messages.map(({ position }) => position).join()} up to ${marks.join()}`;
  };
  return { api, relay, recipient, next };
}

/** From the position 1 on, each from the sender with that hash. */
function sentBy(...hashes: number[]): Relayed[] {
  return hashes.map((fromHash, at) => relayed(at + 1, { fromHash }));
}

test('a batch speaks only for the hashes of its own partition', () => {
  assert.equal(relayWith(sentBy(1, 2)).next(1, 999, 1_000), '1,2 up to 2,2,0');
  assert.equal(relayWith([]).next(), undefined);
});

test('a message for a later version keeps the mark of its sender below it, and is retried', () => {
  const messages = sentBy(1, 1, 1, 2).with(1, relayed(2, { fromHash: 1, firstVersion: 2 }));
  const { next, recipient } = relayWith(messages);
  assert.equal(next(1, 2), '1,4 up to 1,4');
  assert.deepEqual([[...recipient.blockedPositions], recipient.retryTick], [[[1, 2]], 1]);
});

test('so does a message whose schema has not ended, but it needs no retry', () => {
  for (const list of ['parsing', 'unparsed'] as const) {
    const messages = sentBy(1, 1, 1, 2);
    const { next, relay, recipient } = relayWith(messages);
    relay[list].set(messages[1] as Relayed, recipient);
    assert.equal(next(1, 2), '1,4 up to 1,4');
    assert.deepEqual([recipient.blockedPositions.size, recipient.retryTick], [0, undefined]);
  }
});

test('a full batch ends between two positions, and has a message however large', () => {
  const messages = [...sentBy(1, 1), relayed(2, { fromHash: 2 }), relayed(3)];
  const bytes = JSON.stringify(messages[0]).length;
  assert.equal(relayWith(messages, 2).next(1), '1 up to 1');
  assert.equal(relayWith(messages, 2 * (2 * bytes - 1)).next(1), '1 up to 1');
  assert.equal(relayWith(messages, 2 * 2 * bytes).next(1, 2), '1,2,2 up to 2,2');
  const many = sentBy(...new Array<number>(messageLimits.countMax + 1).fill(1));
  assert.match(relayWith(many).next(1) ?? '', /,256 up to 256$/);
});

test('messages that wait take no room, but 256 waiting senders end a batch', () => {
  const behind = (count: number): string | undefined => {
    const messages = sentBy(0, ...Array.from({ length: count }, (_, at) => at + 1), 0);
    const { next, relay, recipient } = relayWith(messages, 2_000);
    for (const message of messages.slice(1, -1))
      if (message.position % 2 === 0) relay.unparsed.set(message, recipient);
      else recipient.blockedPositions.set(message.fromHash, message.position);
    return next(0);
  };
  assert.deepEqual([behind(255), behind(256)], ['1,257 up to 257', '1 up to 256']);
});

test('a batch tells where the last four terms begin that its sender has applied', () => {
  const { api, relay, recipient } = relayWith(sentBy(1));
  const terms = [2, 3, 4, 5].map((term) => [10 * term, term]);
  assert.deepEqual(nextBatch(api, relay, recipient)?.history, { partitionId: 1, terms });
});

test('a batch fits the frames of every member', () => {
  assert.equal(messageEntryBytesMax(relayWith([], 1_048_576).api), 262_144);
  assert.equal(messageEntryBytesMax(relayWith([], 1_048_576, 100_000).api), 50_000);
});
