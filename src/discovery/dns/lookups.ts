// Combines the lookups of one poll: those of each search name, and of each type of record. A lookup
// that fails or gets no answer hides none of the others. Its last answer stands in for it, so that
// a failure neither removes nodes nor lets a later search name replace the one that was found.

import { sleep } from '../../base/sleep.ts';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import type { Clock } from '../../ports/clock.ts';

/** The types of records, as the errors of Node.js spell them. */
type RecordType = 'A' | 'Aaaa' | 'Srv' | 'Cname';

/** Makes one lookup. Never rejects: a lookup that fails gives its last answer, or no records. */
export type Ask = <Item>(
  type: RecordType,
  name: string,
  query: () => Promise<readonly Item[]>,
) => Promise<readonly Item[]>;

export interface SearchLimits {
  readonly clock: Clock;
  /** For all lookups together. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

export interface SearchOutcome<Found> {
  /** Of the first name that has records. Undefined if there is none, or all its records are old. */
  readonly found: readonly Found[] | undefined;
  /** Why something may be missing from `found`, or why nothing was found. */
  readonly problems: readonly string[];
}

/** The lookups of one discovery, with their last answers. */
export interface Lookups {
  /** Finds the first of `names` that has records. The caller cancels the queries that are left. */
  search<Found>(
    names: readonly string[],
    limits: SearchLimits,
    lookUp: (name: string, ask: Ask) => Promise<readonly Found[]>,
  ): Promise<SearchOutcome<Found>>;
}

/** Records by type and name. */
type Answers = Map<string, readonly unknown[]>;

interface Poll {
  readonly last: Answers;
  readonly next: Answers;
  readonly timeoutMs: number;
  /** Resolves when the time is over. */
  readonly expired: Promise<void>;
}

/** How the lookups of one search name have ended. */
interface NameLookups {
  hasNewRecords: boolean;
  readonly errors: { readonly type: RecordType; readonly error: unknown }[];
}

export function newLookups(): Lookups {
  let last: Answers = new Map();
  return {
    async search(names, { clock, timeoutMs, signal }, lookUp) {
      const end = new AbortController();
      const waitSignal = AbortSignal.any([signal, end.signal]);
      const expired = sleep(clock, timeoutMs, waitSignal);
      const poll: Poll = { last, next: new Map(), timeoutMs, expired };
      try {
        const started = [];
        for (const name of names) {
          const lookups: NameLookups = { hasNewRecords: false, errors: [] };
          const finding = lookUp(name, askerOf(poll, lookups));
          started.push({ lookups, finding });
          // A slow name must leave time for the later ones: all begin within half of the timeout.
          const slow = sleep(clock, timeoutMs / 2 / names.length, waitSignal);
          const found = await Promise.race([finding, slow]);
          if (signal.aborted || (found !== undefined && found.length > 0)) break;
        }
        return await firstFound(started);
      } finally {
        last = poll.next;
        end.abort();
      }
    },
  };
}

function askerOf(poll: Poll, lookups: NameLookups): Ask {
  return async <Item>(type: RecordType, name: string, query: () => Promise<readonly Item[]>) => {
    const key = `${type} ${name}`;
    let records: readonly Item[];
    try {
      const answer = await Promise.race([query(), poll.expired]);
      if (answer === undefined)
        throw new Error(`query${type} ${name}: no answer within ${poll.timeoutMs} ms (ETIMEOUT)`);
      records = answer;
      lookups.hasNewRecords ||= records.length > 0;
    } catch (error) {
      lookups.errors.push({ type, error });
      records = isAbsence(error) ? [] : ((poll.last.get(key) ?? []) as readonly Item[]);
    }
    poll.next.set(key, records);
    return records;
  };
}

async function firstFound<Found>(
  started: readonly { lookups: NameLookups; finding: Promise<readonly Found[]> }[],
): Promise<SearchOutcome<Found>> {
  const errors: NameLookups['errors'] = [];
  for (const { lookups, finding } of started) {
    const found = await finding;
    errors.push(...lookups.errors);
    if (found.length === 0) continue;
    if (!lookups.hasNewRecords) break;
    // A name that has addresses exists, so a name server that denies it for the other family errs.
    const denials = lookups.errors.filter(
      ({ type, error }) => type !== 'Cname' && errorCodeOf(error) === 'ENOTFOUND',
    );
    const failures = errors.filter(({ error }) => !isAbsence(error));
    return { found, problems: messagesOf([...failures, ...denials]) };
  }
  return { found: undefined, problems: messagesOf(errors) };
}

/** Whether the name server has answered that there is no such name, or no such record. */
function isAbsence(error: unknown): boolean {
  const code = errorCodeOf(error);
  return code === 'ENOTFOUND' || code === 'ENODATA';
}

/** Sorted, because a problem is reported again whenever its text changes. */
function messagesOf(errors: NameLookups['errors']): string[] {
  return errors.map(({ error }) => messageOf(error)).sort();
}
