// The routes of leases. The id of a lease is its secret: any token with keys may grant one, and
// only who knows the id can renew it, attach keys or end it. No other answer shows the id.

import { randomBytes } from 'node:crypto';
import { decode, encode, flag } from '../../../base/codec.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { leaseIdLength, leaseTtls } from '../../../client/protocol/lifetimes.ts';
import type { HttpContext } from '../../../http/group.ts';
import { type HttpAnswer, jsonAnswer, parseInteger, parseQuery } from '../../../net/index.ts';
import { leaseNotFound, readLease, releaseKeys } from '../leases/calls.ts';
import type { LeaseCommand } from '../store/extended-command.ts';
import { visitRanges } from '../store/key-partitions.ts';
import type { LeaseResult } from '../store/machine.ts';
import { requestCodec } from '../store/requests.ts';
import type { LeaseState } from '../store/stored-value.ts';
import { acceptsExtendedCommands, writeExtended } from './extended-writes.ts';
import { parseLeaseId } from './parameters.ts';
import type { ServedKeys } from './state.ts';

/** A retried request makes a second lease, which has no keys and ends by itself. */
export async function grantLease(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  context.caller.checkWriter();
  const ttlMs = parseInteger('ttl-ms', parseQuery(context.query, ['ttl-ms'])['ttl-ms'], leaseTtls);
  if (ttlMs === undefined)
    throw invalidArgument('ttl-ms', '"ttl-ms" must say how long the lease lasts without a renewal');
  const lease = randomBytes(leaseIdLength / 2).toString('hex');
  return answerOf(store, lease, await write(store, { kind: 'grant', lease, ttlMs }, context));
}

export async function renewLease(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  context.caller.checkWriter();
  const lease = leaseIn(context);
  // A partition that is still at version 1 of the state machine has no leases.
  if (!(await acceptsExtendedCommands(store, lease, context))) throw leaseNotFound();
  return answerOf(store, lease, await write(store, { kind: 'renew', lease }, context));
}

export async function getLease(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const lease = leaseIn(context);
  const state = await readLease(store.node, lease, { signal: context.signal });
  return answerOf(store, lease, state);
}

/** Idempotent. If it fails after the lease has ended, the background sweep deletes the keys. */
export async function revokeLease(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  context.caller.checkWriter();
  const lease = leaseIn(context);
  if (!(await acceptsExtendedCommands(store, lease, context))) return jsonAnswer(200, { lease });
  await write(store, { kind: 'revoke', lease }, context);
  const { node } = store;
  const options = { signal: context.signal };
  const request = encode(requestCodec, { kind: 'attached', lease });
  await visitRanges(node, context.signal, async (partitionId) => {
    const { answer } = await node.query(partitionId, request, options);
    if (decode(flag, answer)) await releaseKeys(node, { partitionId, lease }, options);
  });
  return jsonAnswer(200, { lease });
}

function leaseIn({ captured, query }: HttpContext): string {
  parseQuery(query, []);
  return parseLeaseId(captured);
}

async function write(
  store: ServedKeys,
  command: LeaseCommand,
  { signal }: HttpContext,
): Promise<LeaseState | undefined> {
  const _isUrgent = command.kind === 'renew' ? 'always' : command.kind !== 'grant';
  const options = { signal, _isUrgent };
  const { result } = await writeExtended(store, command.lease, command, options);
  return (result as LeaseResult).state;
}

/** @throws LEASE_NOT_FOUND */
function answerOf(store: ServedKeys, lease: string, state: LeaseState | undefined): HttpAnswer {
  const { node } = store;
  if (state === undefined) throw leaseNotFound();
  const answer = jsonAnswer(200, { lease, ...state });
  return {
    ...answer,
    headers: { ...answer.headers, ...store.leaders.headersOf(node.partitionOf(lease)) },
  };
}
