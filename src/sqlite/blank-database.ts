// An empty database in memory, which answers queries until a partition has a version.

import type { Version, Versions } from '../services/service/versions.ts';
import { Connection } from './connection.ts';
import { OwnTables } from './own-tables.ts';
import { dryRunSources, migrate, schemaOf } from './schema.ts';

export interface BlankDatabase {
  readonly connection: Connection;
  readonly own: OwnTables;
}

/** A cache: a version never changes, and queries write nothing. */
const blanks = new WeakMap<Version, BlankDatabase>();

/** One with the schema of the newest version, for a caller that needs a connection of its own. */
export function blankOf(versions: Versions): BlankDatabase {
  const connection = new Connection(':memory:');
  const blank = { connection, own: new OwnTables(connection, '') };
  const sources = dryRunSources();
  if (schemaOf(versions.newest).isHistory) connection.raw.exec('PRAGMA foreign_keys = OFF');
  migrate(connection, versions, { from: 0, to: versions.newest.number, sources });
  return blank;
}

/** The one that all replicas of a service share. */
export function sharedBlankOf(versions: Versions): BlankDatabase {
  const blank = blanks.get(versions.newest) ?? blankOf(versions);
  blanks.set(versions.newest, blank);
  return blank;
}
