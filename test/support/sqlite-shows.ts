// A service with its state in SQLite, in two versions, for the tests of whole nodes.

import { command, defineMachine, query } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';

interface Booking {
  readonly show: string;
  readonly seats: number;
}

const schemaWith = (more: string): string => `
  CREATE TABLE shows (id TEXT PRIMARY KEY, free INTEGER CHECK (free >= 0)${more}) WITHOUT ROWID;
  CREATE TABLE bookings (show TEXT REFERENCES shows ON DELETE CASCADE, seats INTEGER,
    code TEXT DEFAULT (hex(randomblob(4))), at TEXT DEFAULT CURRENT_TIMESTAMP);
  CREATE INDEX by_show ON bookings (show);
  CREATE TRIGGER take AFTER INSERT ON bookings BEGIN
    UPDATE shows SET free = free - NEW.seats WHERE id = NEW.show;
  END`;
const keys = { shows: 'id', bookings: 'show' };

export const laterMs = 2_500;

export const shows = defineMachine({
  initial: sqlite({ schema: schemaWith(''), keys }),
  commands: {
    open: command({ key: (show: string) => show }, (db, show) => {
      db.run('INSERT INTO shows (id, free) VALUES (?, 100)', show);
    }),
    book: command({ key: ({ show }: Booking) => show }, (db, { show, seats }, context) => {
      db.run('INSERT INTO bookings (show, seats) VALUES (?, ?)', show, seats);
      if (seats === 13) return context.refuse('UNLUCKY', { seats });
      context.emit('booked', seats);
      return db.get<{ free: number }>('SELECT free FROM shows WHERE id = ?', show);
    }),
    later: command({ key: ({ show }: Booking) => show }, (_db, booking, { setTimer }) => {
      setTimer('later', { afterMs: laterMs }, 'book', booking);
    }),
  },
  queries: {
    show: query({ key: (show: string) => show }, (db, show) => ({
      ...db.get<{ free: number; price?: number }>('SELECT * FROM shows WHERE id = ?', show),
      seats: db.all('SELECT seats FROM bookings WHERE show = ?', show).map(({ seats }) => seats),
    })),
    count: query(
      { combine: (parts: number[]) => parts.reduce((sum, part) => sum + part) },
      (db) => db.all('SELECT id FROM shows').length,
    ),
  },
});

export const pricedShows = defineMachine({
  version: 2,
  previous: shows,
  initial: sqlite({ schema: schemaWith(', price INTEGER DEFAULT 10'), keys }),
  migrate: 'ALTER TABLE shows ADD COLUMN price INTEGER DEFAULT 10',
  commands: shows.commands,
  queries: shows.queries,
});
