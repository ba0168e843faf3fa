// Looks up the host names of a bucket. The system's resolver runs in Node.js's thread pool and
// cannot be cancelled. If every attempt of every request began a lookup, a silent name server would
// keep all threads for lookups busy, and the peers' names would wait behind a growing queue. So all
// requests to a host share one lookup.

import dns, { type LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';

type Listener = (error: NodeJS.ErrnoException | null, addresses: LookupAddress[]) => void;

/**
 * Who waits for each lookup that has not returned. A store has one host, and the resolver gives up
 * within minutes, so this stays small.
 */
const listenersByHost = new Map<string, Listener[]>();

/** For the option `lookup` of a request. */
export const sharedLookup: LookupFunction = (host, options, callback) => {
  const listeners = listenersByHost.get(host) ?? [];
  listeners.push((error, addresses) => {
    if (error || options.all) callback(error, addresses);
    else callback(error, addresses[0]?.address ?? '', addresses[0]?.family);
  });
  if (listeners.length > 1) return;
  dns.lookup(host, { ...options, all: true }, (error, addresses) => {
    listenersByHost.delete(host);
    for (const listener of listeners) listener(error, addresses);
  });
  listenersByHost.set(host, listeners);
};
