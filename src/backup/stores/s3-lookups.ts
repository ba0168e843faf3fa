// Looks up the host names of a bucket. The system's resolver runs in Node.js's thread pool and
// cannot be cancelled. If every attempt of every request began a lookup, a silent name server would
// keep all threads for lookups busy, and the peers' names would wait behind a growing queue. So all
// requests to a host share one lookup.

import dns, { type LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';

/** The lookups that have not returned. A store has one host, so this stays small. */
const runningLookups = new Map<string, Promise<LookupAddress[]>>();

/** For the option `lookup` of a request. */
export const sharedLookup: LookupFunction = (host, options, callback) => {
  const lookup =
    runningLookups.get(host) ??
    new Promise<LookupAddress[]>((resolve, reject) =>
      dns.lookup(host, { ...options, all: true }, (error, addresses) =>
        error ? reject(error) : resolve(addresses),
      ),
    ).finally(() => runningLookups.delete(host));
  runningLookups.set(host, lookup);
  lookup.then(
    (addresses) =>
      options.all
        ? callback(null, addresses)
        : callback(null, addresses[0]?.address ?? '', addresses[0]?.family),
    (error: NodeJS.ErrnoException) => callback(error, ''),
  );
};
