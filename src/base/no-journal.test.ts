// The pragma takes effect, and the connection refuses what it refused before.

import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { turnJournalOff } from './no-journal.ts';

function writesShadowTable(database: DatabaseSync): boolean {
  database.exec('CREATE VIRTUAL TABLE words USING fts5 (text)');
  try {
    database.exec('DELETE FROM words_content');
    return true;
  } catch {
    return false;
  }
}

test('the journal is off, and the connection is as defensive as any other', () => {
  using database = new DatabaseSync('');
  using other = new DatabaseSync('');
  turnJournalOff(database);
  assert.equal(database.prepare('PRAGMA journal_mode').get()?.journal_mode, 'off');
  assert.equal(writesShadowTable(database), writesShadowTable(other));
});
