// Reads and evaluates `If-Match` and `If-None-Match` (RFC 9110 §13). Conditions on dates are
// ignored, as the standard demands of resources without a date of modification.

import { invalidArgument, KommanderError } from '../../base/errors.ts';
import type { HttpRequest } from './request-body.ts';

/** `*`, or the entity tags that can match, in their quotes. */
type Tags = '*' | readonly string[];

export interface Preconditions {
  /** Without weak tags, which never pass the strong comparison. */
  readonly ifMatch: Tags | undefined;
  /** Weak tags count as strong ones here. */
  readonly ifNoneMatch: Tags | undefined;
}

/** What a resource holds at present. */
export interface Representation {
  /** A strong tag, in its quotes. */
  readonly etag: string | undefined;
}

export type PreconditionName = 'If-Match' | 'If-None-Match';

/** Undefined if the request has none. @throws INVALID_ARGUMENT */
export function parsePreconditions(headers: HttpRequest['headers']): Preconditions | undefined {
  const { 'if-match': ifMatch, 'if-none-match': ifNoneMatch } = headers;
  if (ifMatch === undefined && ifNoneMatch === undefined) return undefined;
  return {
    ifMatch: ifMatch === undefined ? undefined : tagsIn('If-Match', ifMatch),
    ifNoneMatch: ifNoneMatch === undefined ? undefined : tagsIn('If-None-Match', ifNoneMatch),
  };
}

/**
 * The first precondition that fails, in the order of §13.2.2.
 * @param present undefined: the resource does not exist
 */
export function falsePrecondition(
  { ifMatch, ifNoneMatch }: Preconditions,
  present: Representation | undefined,
): PreconditionName | undefined {
  if (ifMatch !== undefined && !matches(ifMatch, present)) return 'If-Match';
  return ifNoneMatch !== undefined && matches(ifNoneMatch, present) ? 'If-None-Match' : undefined;
}

/** For a route without entity tags. */
export function preconditionFailed(name: PreconditionName): KommanderError {
  const message = `the condition in ${name} is false, and nothing was done: only a single key has an ETag; in a batch, use "ifIndex"`;
  return new KommanderError(message, { code: 'CONDITION_FAILED' });
}

function matches(tags: Tags, present: Representation | undefined): boolean {
  if (present === undefined) return false;
  return tags === '*' || (present.etag !== undefined && tags.includes(present.etag));
}

/** A tag may contain commas, and a list may have empty elements (§5.6.1.2). */
const listedTag = /[ \t,]*(?:(W\/)?("[!#-~\x80-\xff]*")[ \t]*(?:,|$)|$)/gy;

function tagsIn(name: PreconditionName, header: string): Tags {
  if (header === '*') return header;
  const tags: string[] = [];
  for (const [, weak, tag] of header.matchAll(listedTag)) {
    if (tag === undefined) return tags;
    if (weak === undefined || name === 'If-None-Match') tags.push(tag);
  }
  // Reject a malformed header. By the standard, a malformed If-None-Match counts as true, so the
  // write would happen.
  throw invalidArgument(
    name.toLowerCase(),
    `${name} must be *, or entity tags in double quotes with commas between them, such as "7"`,
  );
}
