// Which names count as misspellings of the options of a write, and which are left alone.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { misspeltName } from './misspelling.ts';

const known = ['key', 'signal', 'timeoutMs', 'retry', 'idempotencyKey', 'sequence', 'autoCommit'];

test('a name with another case, separator or unit, or with a slip, is a misspelling', () => {
  const misspellings = {
    idempotencyKey: ['idempotency_key', 'Idempotency-Key', 'idempotentKey', 'idempotenceKey'],
    timeoutMs: ['timeout', 'timeOut', 'timout', 'timeout_ms', 'timeoutSeconds', 'timeoutInMs'],
    retry: ['Retry', 'retyr', 'rety', 'retrry'],
    autoCommit: ['autocommit', 'AUTO_COMMIT', 'autoComit'],
    signal: ['singal'],
    key: ['Key'],
  };
  for (const [meant, names] of Object.entries(misspellings))
    for (const name of names) assert.equal(misspeltName(name, known), meant, name);
});

test('a known name, and a word that only resembles one, is no misspelling', () => {
  const others = ['', 'keys', 'hey', 'entry', 'single', 'sentence', 'time', 'commit', 'traceId'];
  for (const name of [...known, ...others, 'x'.repeat(100_000)])
    assert.equal(misspeltName(name, known), undefined, name);
});

test('of several similar names, the nearest was meant', () => {
  assert.equal(misspeltName('Ticket', ['ticketMs', 'tickets', 'ticket']), 'ticket');
});
