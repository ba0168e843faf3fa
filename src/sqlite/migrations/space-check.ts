// The part of a dry run that finds out whether the switch will fit on the disk. A dry run that
// passes does not show that by itself: it keeps changed pages in its cache, and commits nothing.
//
// The switch writes each page that it changes to SQLite's write-ahead log, and a checkpoint then
// copies it into the database, which grows. SQLite tells the growth, but not how many pages have
// changed. That is at least the new pages, and at most all. Only if the verdict may lie between
// the two are the pages counted, by making SQLite write them to the log.

import { statSync } from 'node:fs';
import { assert } from '../../base/assert.ts';
import { sizeText } from '../../base/wording.ts';
import type { SwitchNeed } from '../../services/instance.ts';
import { freeBytesOf } from '../files.ts';
import { frameBytesOf } from '../log-frames.ts';
import { walLimits } from '../log-limits.ts';
import type { Check } from '../migration-stages.ts';
import type { OpenDatabase } from '../open-database.ts';
import { libraryPrefix } from '../sql.ts';
import { remoteLimits } from './remote.ts';

type Need = Omit<SwitchNeed, 'isPending'>;

/** By partition, the needs of a node's migrations that have passed their dry runs. */
export type PassedNeeds = Map<number, SwitchNeed>;

/** The log store takes no writes with less free space than this. */
export const logReserveBytes = 8_388_608;

interface Pages {
  readonly count: number;
  readonly freeCount: number;
  readonly pageBytes: number;
}

const subject = 'the space on the disk';
const pagesSql = `SELECT page_count AS count, freelist_count AS freeCount, page_size AS pageBytes
  FROM pragma_page_count, pragma_freelist_count, pragma_page_size`;

/** So few that the count stops before it has filled the disk. */
const pagesPerSpill = 256;
/**
 * With a cache of one page, each run of the subquery must read its page again, and SQLite first
 * writes one changed page to the log to make room for it. The page that is read must be one that no
 * dry run changes, or it would stay in the cache.
 */
const spillSql = `WITH RECURSIVE n (at) AS (SELECT 1 UNION ALL SELECT at + 1 FROM n WHERE at < ${pagesPerSpill})
  SELECT count((SELECT 1 FROM ${libraryPrefix}_results WHERE last_index = -at)) FROM n`;

/** The check of one dry run. Each attempt calls `begin`, and then runs `checksAfter`. */
export class SpaceCheck {
  /** Set if the switch fits. After an attempt on a copy, that may still be open. */
  need: Need | undefined;
  readonly #database: OpenDatabase;
  readonly #passedNeeds: PassedNeeds;
  readonly #storeCount: number;
  #start:
    | { readonly freeBytes: number; readonly logBytes: number; readonly live: Pages }
    | undefined;
  #before: Pages | undefined;

  /**
   * @param passedNeeds those of the node's other partitions
   * @param storeCount the databases of the node, all of which may have to switch
   */
  constructor(database: OpenDatabase, passedNeeds: PassedNeeds, storeCount: number) {
    this.#storeCount = storeCount;
    this.#database = database;
    this.#passedNeeds = passedNeeds;
  }

  /**
   * Call it before the attempt takes any space.
   * @returns the check that must run before the migration
   */
  begin(): Check {
    const { files, connection } = this.#database;
    const live = connection.raw.prepare(pagesSql).get() as unknown as Pages;
    this.#start = { freeBytes: freeBytesOf(files), logBytes: this.#logBytes(), live };
    this.need = undefined;
    return readPages((pages) => {
      this.#before = pages;
    });
  }

  /** Each check depends on the result of the one before. It may leave the cache at one page. */
  *checksAfter(isCopy: boolean): Generator<Check> {
    const [start, before] = [this.#start, this.#before];
    assert(start !== undefined && before !== undefined, 'the attempt has begun');
    const { freeBytes, logBytes, live } = start;
    let after = before;
    yield readPages((pages) => {
      after = pages;
    });
    const { pageBytes } = after;
    // A copy lacks the free pages, which the switch will use first.
    const spareCount = isCopy ? live.freeCount : 0;
    const growthBytes = pageBytes * Math.max(0, after.count - before.count - spareCount);
    const addedBytes =
      pageBytes * (after.count - after.freeCount - before.count + before.freeCount);
    const needFor = (changedBytes: number): Need => {
      const loggedBytes = Math.max(0, changedBytes - logBytes);
      const stayingBytes = Math.min(loggedBytes, Math.max(0, walLimits.usualBytes - logBytes));
      return { keptBytes: growthBytes + stayingBytes, briefBytes: loggedBytes - stayingBytes };
    };
    // A migration that frees pages may be the way out of a shortage, so it needs only its own room.
    const others = addedBytes >= 0 ? this.#otherNeeds() : { keptBytes: 0, briefBytes: 0 };
    const totalOf = ({ keptBytes, briefBytes }: Need): number =>
      keptBytes + others.keptBytes + Math.max(briefBytes, others.briefBytes);
    const leastBytes = Math.max(growthBytes, addedBytes);
    let need = needFor(leastBytes);
    const problemOf = (): string | undefined =>
      totalOf(need) > freeBytes ? shortageText(totalOf(need), freeBytes) : undefined;
    yield { sql: 'SELECT 1', subject, problemOf };
    const mostBytes = frameBytesOf(pageBytes) * (live.count + growthBytes / pageBytes);
    const most = needFor(mostBytes);
    // Each partition keeps its grown log, so it goes uncounted only if all could take as much. It
    // then records the least that it needs, since a guess must not refuse another partition.
    const sharesBytes =
      addedBytes >= 0 ? (this.#storeCount - 1) * (most.keptBytes - growthBytes) : 0;
    if (totalOf(most) + sharesBytes > freeBytes) {
      if (isCopy) return;
      yield { sql: 'PRAGMA cache_size = 1', subject, problemOf };
      const cachedCountMax = Math.min(after.count, (1_024 * remoteLimits.cacheKib) / pageBytes);
      const measure = (): string | undefined => {
        need = needFor(Math.max(leastBytes, this.#logBytes()));
        return problemOf();
      };
      for (let count = 0; count < cachedCountMax; count += pagesPerSpill)
        yield { sql: spillSql, subject, problemOf: measure };
    }
    this.need = need;
  }

  /**
   * What the log store keeps free, and what the other partitions will take. They switch one after
   * another, so their growth adds up, but their brief needs do not.
   */
  #otherNeeds(): Need {
    let [keptBytes, briefBytes] = [logReserveBytes, 0];
    for (const [id, need] of this.#passedNeeds) {
      if (need.isPending()) {
        keptBytes += need.keptBytes;
        briefBytes = Math.max(briefBytes, need.briefBytes);
      } else this.#passedNeeds.delete(id);
    }
    return { keptBytes, briefBytes };
  }

  #logBytes(): number {
    return statSync(`${this.#database.files.path}-wal`, { throwIfNoEntry: false })?.size ?? 0;
  }
}

function readPages(note: (pages: Pages) => void): Check {
  const problemOf: Check['problemOf'] = ([row]) => {
    note(row as unknown as Pages);
    return undefined;
  };
  return { sql: pagesSql, subject, problemOf };
}

function shortageText(neededBytes: number, freeBytes: number): string {
  return `the migration does not fit on the disk: the switches of this node's partitions need at least ${sizeText(neededBytes)} of free space, and it has ${sizeText(freeBytes)}. Free some space or enlarge the disk, and the dry run is repeated by itself`;
}
