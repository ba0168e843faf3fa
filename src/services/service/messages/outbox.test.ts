// The pages in which a relay reads the unsent messages leave none out, and repeat none.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type MessageStore, messageStore } from '../../../../test/support/message-store.ts';
import { command } from '../../commands/operations.ts';
import { messageLimits, type Parsed } from '../message-formats.ts';
import { type OutboxPage, outboxOf } from './outbox.ts';
import { SchemaRunner } from './schema-runner.ts';

function append({ store }: MessageStore, position: number, more: object = {}, input = '1'): void {
  const data = JSON.stringify({ command: 'pay', key: 'bob', input });
  const record = { position, key: 'ann', timeMs: 0, name: 'absent', data, ...more };
  store.journal.append({ kind: 'message', ...record });
  store.header.marks.lastPosition = position;
}

async function ask(bank: MessageStore, request: object): Promise<OutboxPage> {
  const source = { ...bank, schemas: new SchemaRunner() };
  return JSON.parse(await outboxOf(source, { after: 0, watched: [], ...request })) as OutboxPage;
}

async function shapeAfter(bank: MessageStore, after: number): Promise<unknown[]> {
  const { messages, through, isLast } = await ask(bank, { after });
  return [messages.length, through, isLast];
}

test('a full page still takes the messages of its last position', async () => {
  const bank = messageStore();
  const { countMax } = messageLimits;
  for (let position = 1; position <= countMax; position++) append(bank, position);
  append(bank, countMax, { key: 'of a merged partition' });
  append(bank, countMax + 1);
  append(bank, countMax + 5, { kind: 'event' });
  assert.deepEqual(await shapeAfter(bank, 0), [countMax + 1, countMax, false]);
  assert.deepEqual(await shapeAfter(bank, countMax), [1, countMax + 5, true]);
});

test('a page ends after a million characters', async () => {
  const bank = messageStore();
  for (const position of [1, 2, 3]) append(bank, position, {}, 'x'.repeat(524_288));
  assert.deepEqual(await shapeAfter(bank, 0), [2, 2, false]);
});

test('a page names the receivers that this node has, and the watched messages that are gone', async () => {
  const bank = messageStore();
  const other = { definition: { ...bank.version.definition, name: 'shop' } };
  Object.assign(bank.instance, { machines: new Map(Object.entries({ plain: {}, shops: other })) });
  for (const [at, name] of ['', 'absent', 'bank', 'shop'].entries()) append(bank, at + 1, { name });
  const watched = [1, 9, 2].map((position) => ({ position, key: 'ann' }));
  const { service, messages, gone } = await ask(bank, { watched });
  const own = { oldestVersion: 1, newestVersion: 1 };
  assert.deepEqual([service, gone], ['bank', [1]]);
  assert.deepEqual(
    messages.map(({ receiver, message, isPending }) => [receiver, message.firstVersion, isPending]),
    [
      [own, 1, undefined],
      [undefined, 0, undefined],
      [own, 1, undefined],
      [{ machine: 'shops', ...own }, 1, undefined],
    ],
  );
});

test('a message with an asynchronous schema is left to a request of its own', async () => {
  const validate = async (value: unknown) => ({ value: [value].flat() });
  const input = { '~standard': { version: 1, vendor: 'test', validate } } as const;
  const bank = messageStore({ commands: { pay: command({ input }, () => {}) } });
  append(bank, 1, { name: '' });
  assert.equal((await ask(bank, {})).messages[0]?.isPending, true);
  const parsed: unknown = await ask(bank, { pending: { position: 1, key: 'ann' } });
  assert.deepEqual((parsed as Parsed).inputs, ['[1]']);
});

test('a request for a message that is gone gets null, and one that is not valid an error', async () => {
  const bank = messageStore();
  append(bank, 1);
  append(bank, 2, { kind: 'event', name: '' });
  for (const position of [1, 2, 3])
    assert.equal(await ask(bank, { pending: { position, key: 'ann' } }), null);
  for (const request of [{ after: -1 }, { watched: [null] }, { watched: [{ position: 1 }] }])
    await assert.rejects(ask(bank, request), { message: /is not valid/ });
});
