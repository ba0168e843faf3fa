// The service: a list for each user, and the tables of Better Auth. `caller` is the id in the token
// that app/token/route.ts has signed, so no input says whose list is meant.

import { command, defineMachine, query } from 'kommander';
import { sqlCalls } from 'kommander/sqlite';
import { z } from 'zod';
import { versions } from './lists.versions/index.js';

/** They are not public, so only the server can send SQL. */
const sql = sqlCalls();
const Text = z.string().trim().min(1).max(200);

export const lists = defineMachine({
  ...versions,
  name: 'lists',
  commands: {
    ...sql.commands,
    add: command({ input: Text, public: true }, (db, text, { caller, refuse }) => {
      if (caller === undefined) return refuse('NO_USER');
      db.run('INSERT INTO items (owner, text) VALUES (?, ?)', caller, text);
    }),
    remove: command({ input: z.int(), public: true }, (db, id, { caller }) => {
      db.run('DELETE FROM items WHERE id = ? AND owner = ?', id, caller ?? null);
    }),
  },
  queries: {
    ...sql.queries,
    mine: query({ public: true }, (db, _, { caller }) =>
      db.all<{ id: number; text: string }>(
        'SELECT id, text FROM items WHERE owner = ? ORDER BY id',
        caller ?? null,
      ),
    ),
  },
});
