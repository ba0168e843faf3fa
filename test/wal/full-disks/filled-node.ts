// A whole node on a small real disk: its log in segment files, services in SQLite and in memory,
// and the means by which `steps.ts` fills that disk. The sizes are an eighth of the default ones,
// but for those that the product fixes.

import assert from 'node:assert/strict';
import { globSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { defineMachine, type KommanderNode, openNode } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { walLimits } from '../../../src/sqlite/log-limits.ts';
import { freeBytesMin } from '../../../src/wal/segment/room.ts';
import { segmentWal } from '../../../src/wal/segment.ts';
import type { SmallDisk } from '../../support/disk-faults.ts';
import { until } from '../../support/until.ts';

export const mib = 1_048_576;
export const diskMib = 256;
const segmentBytes = 2 * mib;
export const checkpointBytes = 8 * mib;
/** What the manual says that the log needs beside its live entries. */
export const logOverheadBytes = freeBytesMin + 6 * segmentBytes;
/** The stated time: once what is live fits, a write succeeds within it. */
export const recoveryMsMax = 30_000;
const callOptions = { timeoutMs: 500 };

/** A row takes one page of the database. */
export const rowBytes = 4_096;
const schema = 'CREATE TABLE letters (id INTEGER PRIMARY KEY, text TEXT)';
const text = 'x'.repeat(3_000);

/** One statement for all rows would have a temporary file, whose removal frees some space. */
function insert(db: Database, count: number): void {
  for (let at = 0; at < count; at++) db.run('INSERT INTO letters (text) VALUES (?)', text);
}

const mail = defineMachine({
  initial: sqlite({ schema }),
  commands: {
    send: (db, count: number) => insert(db, count),
    // What it reads of the disk leaves no trace in the state.
    sendAndRegret(db, disk: string) {
      while (statfsSync(disk).bavail > 128) insert(db, 32);
      throw new Error('the command undoes its rows');
    },
    clear: (db) => void db.run('DELETE FROM letters'),
  },
});

/** A version whose migration adds `count` rows, unless the table is empty as in its definition. */
function growingVersion(count: number, isFunction: boolean): typeof mail {
  const statement = `WITH RECURSIVE n (at) AS
    (SELECT 1 FROM (SELECT 1 FROM letters LIMIT 1) UNION ALL SELECT at + 1 FROM n WHERE at < ${count})
    INSERT INTO letters (text) SELECT printf('%03000d', at) FROM n`;
  return defineMachine({
    version: 2,
    previous: mail,
    initial: sqlite({ schema }),
    migrate: isFunction
      ? (db) => insert(db, db.get('SELECT 1 FROM letters') === undefined ? 0 : count)
      : statement,
    commands: {},
  }) as never;
}

const inMemory = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: (state, _padding: string) => ++state.count },
});

const inSqlite = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE counts (id INTEGER PRIMARY KEY, count INTEGER)' }),
  commands: {
    add(db, _padding: string) {
      const sql = 'INSERT INTO counts VALUES (1, 1) ON CONFLICT DO UPDATE SET count = count + 1';
      return db.get<{ count: number }>(`${sql} RETURNING count`)?.count ?? 0;
    },
  },
});

/** Services whose commands take space in the log, and none in their states. */
export const counterNames = ['inMemory', 'inSqlite'] as const;
export type CounterName = (typeof counterNames)[number];

export class FilledNode {
  readonly disk: SmallDisk;
  /** The names of the events since the last start. */
  readonly events = new Set<string>();
  acknowledgedCount = 0;
  readonly #counts = { inMemory: 0, inSqlite: 0 };
  #node: KommanderNode | undefined;

  constructor(disk: SmallDisk) {
    this.disk = disk;
  }

  get node(): KommanderNode {
    return must(this.#node, 'the node is open');
  }

  get isOpen(): boolean {
    return this.#node !== undefined;
  }

  /** @param dryRun deploys a version of the mail whose migration adds rows */
  async restart(dryRun?: { readonly count: number; readonly isFunction: boolean }): Promise<void> {
    await this.close();
    this.events.clear();
    const data = join(this.disk.path, 'data');
    this.#node = await openNode({
      data,
      wal: segmentWal({ path: data, segmentBytes }),
      machines: {
        inMemory,
        inSqlite,
        mail: dryRun === undefined ? mail : growingVersion(dryRun.count, dryRun.isFunction),
      },
      // Partition 1 is for the log that is held.
      stateMachine: () => ({ apply() {}, snapshot: () => new Uint8Array(1), restore() {} }),
      partitions: 1,
      checkpointBytes,
      trailingEntries: 0,
      tickMs: 5,
      logger: ({ name }) => void this.events.add(name),
    });
  }

  async close(): Promise<void> {
    await this.#node?.close();
    this.#node = undefined;
  }

  /** Adds rows to the mail. Like the other writes, it returns the error if it has failed. */
  send(count: number): Promise<true | Error> {
    return attempt(this.node.service(mail).send(count, callOptions));
  }

  sendAndRegret(): Promise<true | Error> {
    return attempt(this.node.service(mail).sendAndRegret(this.disk.path, callOptions));
  }

  clear(): Promise<true | Error> {
    return attempt(this.node.service(mail).clear(undefined, callOptions));
  }

  /** Whether SQLite's checkpoints have copied all large commits into the databases. */
  hasShortWriteAheadLogs(): boolean {
    const paths = globSync(join(this.disk.path, 'data', 'state', '*.sqlite-wal'));
    assert.ok(paths.length > 0, 'the databases are open');
    return paths.every((path) => statSync(path).size <= walLimits.usualBytes);
  }

  /** Adds an entry to the log of partition 1. */
  append(byteCount: number): Promise<true | Error> {
    return attempt(this.node.replicate(1, 'part', new Uint8Array(byteCount), callOptions));
  }

  /** Counts, and checks that no acknowledged count was lost. */
  add(name: CounterName, byteCount: number): Promise<true | Error> {
    const padding = 'x'.repeat(byteCount);
    const counting =
      name === 'inMemory'
        ? this.node.service(inMemory).add(padding, callOptions)
        : this.node.service(inSqlite).add(padding, callOptions);
    return attempt(
      counting.then((count) => {
        assert.ok(count > this.#counts[name], `${name} has every acknowledged write`);
        this.#counts[name] = count;
        this.acknowledgedCount += 1;
      }),
    );
  }
}

/** The rule. `what` is live and fits, so `write` succeeds, and nobody helps. */
export function expectWrite(what: string, write: () => Promise<true | Error>): Promise<void> {
  return until(`${what} is written`, write, 50, recoveryMsMax);
}

function attempt(call: Promise<unknown>): Promise<true | Error> {
  return call.then(
    () => true,
    (error: unknown) => {
      if (isKommanderError(error)) return error;
      throw error;
    },
  );
}
