// What the partition map says about a named log: a partition without keys or a state machine, which
// keeps its entries within limits. This file has the rules for names and limits.

import { invalidOption } from '../base/errors.ts';
import { shownJson } from '../base/shown-json.ts';

/**
 * How much a named log keeps. An entry may be dropped once either limit is passed, and never
 * earlier. Without limits, the log keeps everything.
 */
export interface RetentionLimits {
  /** Keeps the newest entries whose data adds up to this size: 1 … 2^53 - 1. */
  readonly bytes?: number | undefined;
  /** Keeps each entry for this long after its timestamp: 1 … 2^53 - 1. */
  readonly ms?: number | undefined;
}

export interface NamedLog {
  readonly name: string;
  readonly keep: RetentionLimits;
}

/** With the longest names, so many logs leave the map smaller than a frame of the default size. */
export const namedLogsMax = 16_384;

const namePattern = /^[\w.:/-]{1,128}$/;

export function isLogName(name: unknown): name is string {
  return typeof name === 'string' && namePattern.test(name);
}

/** @throws INVALID_OPTION */
export function checkedLogName(name: unknown): string {
  if (isLogName(name)) return name;
  throw invalidOption(
    'name',
    `must have 1 to 128 characters, each a letter from A to Z in either case, a digit or one of . _ - : /; got ${shown(name)}`,
  );
}

/** A copy with only the limits that are set. @throws INVALID_OPTION */
export function checkedLimits(keep: unknown): RetentionLimits {
  const isRecord = Object.prototype.toString.call(keep) === '[object Object]';
  if (!isRecord)
    throw invalidOption(
      'keep',
      `must be an object such as { bytes: 1e9, ms: 86_400_000 }, or {} to keep everything; got ${shown(keep)}`,
    );
  const given = keep as Readonly<Record<string, unknown>>;
  for (const name in given)
    if (name !== 'bytes' && name !== 'ms' && given[name] !== undefined)
      throw invalidOption('keep', `has no limit ${shown(name)}; its limits are bytes and ms`);
  return limitsWith(checkedLimit('bytes', given.bytes), checkedLimit('ms', given.ms));
}

function checkedLimit(name: string, limit: unknown): number | undefined {
  if (limit === undefined) return undefined;
  if (typeof limit === 'number' && Number.isSafeInteger(limit) && limit >= 1) return limit;
  throw invalidOption(
    `keep.${name}`,
    `must be a whole number of at least 1; leave it out for no limit; got ${shown(limit)}`,
  );
}

/** Limits in which one that is not set is absent, so that equal limits are equal objects. */
export function limitsWith(bytes: number | undefined, ms: number | undefined): RetentionLimits {
  return { ...(bytes !== undefined && { bytes }), ...(ms !== undefined && { ms }) };
}

export function areSameLimits(one: RetentionLimits, other: RetentionLimits): boolean {
  return one.bytes === other.bytes && one.ms === other.ms;
}

function shown(value: unknown): string {
  return typeof value === 'number' || typeof value === 'bigint'
    ? String(value)
    : shownJson(value, 140);
}
