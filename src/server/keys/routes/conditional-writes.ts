// Writes with `If-Match` or `If-None-Match`. A condition must hold when the entry is applied, but a
// command can demand only one exact version of its key (`ifIndex`, the log index of the key's last
// write). A condition such as `If-Match: *` is satisfied by many versions.
//
// Such a request therefore takes several steps. A probe finds the key's version, the condition is
// tested against it here, and the write then demands that version. If another write came between,
// the refusal names the new version, and the test and the write are repeated with it.

import { crc32 } from 'node:zlib';
import { KommanderError } from '../../../base/errors.ts';
import { stepOptions, writeTimeoutMs } from '../../../http/idempotency.ts';
import type { RoutedCommit, WriteOptions } from '../../../index.ts';
import { falsePrecondition, type Preconditions, type Representation } from '../../../net/index.ts';
import { systemClock } from '../../../time/system-clock.ts';
import type { KeyValueCommand } from '../store/command.ts';
import { encodeWrite } from '../store/extended-command.ts';
import type { KeyValueResult } from '../store/machine.ts';
import { withKeyHeld, writeHeldKey, writeKey } from './calls.ts';
import type { KeyWriter } from './state.ts';

/** The most writes that one request attempts after its test. */
export const conditionalWritesMax = 64;
/** No key ever reaches this version or the 2^32 above it, so a condition on one always fails. */
const unreachedVersion = Number.MAX_SAFE_INTEGER - 2 ** 32;

export interface ConditionalWrite {
  readonly command: KeyValueCommand;
  readonly preconditions: Preconditions;
  readonly options: WriteOptions;
}

/** The entity tag of a key with this version. */
export function etagOf(version: number): string {
  return `"${version}"`;
}

/**
 * @returns the last commit: the write, or a command that found a version for which a condition is
 *   false
 * @throws QUEUE_FULL other writes of the key kept coming between; and as `replicate`
 */
export async function writeConditionally(
  writer: KeyWriter,
  write: ConditionalWrite,
): Promise<RoutedCommit> {
  const { command, options } = write;
  const deadlineMs = systemClock.monotonicMs() + writeTimeoutMs;
  const versions = satisfyingVersions(write);
  if (versions?.length === 1)
    return await writeKey(writer, { ...command, ifIndex: versions[0] }, options);
  const probe = await writeKey(writer, versionProbeOf(write), options);
  if (versionToDemand(write, probe) === undefined) return probe;
  // Hold back this node's other writes of the key, so that they do not keep coming between.
  return await withKeyHeld(writer, command.key, async () => {
    let commit = probe;
    for (let step = 1; ; step++) {
      const ifIndex = versionToDemand(write, commit);
      if (ifIndex === undefined) return commit;
      // Out of steps: a retry would replay the same cached steps, so it needs a new idempotency
      // key. Out of time: the same request can be sent again, and continues where this one stopped.
      if (step > conditionalWritesMax)
        throw contentionError('try again, with a new Idempotency-Key if it has one');
      if (systemClock.monotonicMs() > deadlineMs)
        throw contentionError('send the same request again');
      commit = await writeHeldKey(writer, { ...command, ifIndex }, stepOptions(options, step));
    }
  });
}

/** The versions that satisfy the conditions; undefined if the conditions do not list them. */
function satisfyingVersions(write: ConditionalWrite): readonly number[] | undefined {
  const { ifMatch, ifNoneMatch } = write.preconditions;
  let named: readonly number[] | undefined;
  if (write.command.ifIndex !== undefined) named = [write.command.ifIndex];
  else if (ifNoneMatch === '*') named = [0];
  else if (typeof ifMatch === 'object') named = ifMatch.map((tag) => Number(tag.slice(1, -1)));
  const isVersion = (version: number): boolean =>
    Number.isInteger(version) && version >= 0 && version < unreachedVersion;
  return named?.filter((version) => isVersion(version) && isSatisfied(write, version));
}

/** @param version 0: there is no such key */
function isSatisfied({ command, preconditions }: ConditionalWrite, version: number): boolean {
  const present: Representation | undefined = version === 0 ? undefined : { etag: etagOf(version) };
  const { ifIndex = version } = command;
  return ifIndex === version && falsePrecondition(preconditions, present) === undefined;
}

/**
 * A command that always fails, and so reveals the key's version. A read would show it too, but
 * could show a retry another version. A command leaves a cached response, so a retry of the request
 * takes the same steps. The impossible version that it demands includes a checksum of the request.
 * So a different request makes a different probe, which is refused if it reuses the idempotency
 * key.
 */
function versionProbeOf({ command, preconditions }: ConditionalWrite): KeyValueCommand {
  const checksum = crc32(encodeWrite(command), crc32(JSON.stringify(preconditions)));
  return { operation: 'delete', key: command.key, ifIndex: unreachedVersion + checksum };
}

/** Undefined if the commit settles the request. */
function versionToDemand(write: ConditionalWrite, commit: RoutedCommit): number | undefined {
  const result = commit.result as KeyValueResult;
  if (result.outcome !== 'conditionFailed') return undefined;
  return isSatisfied(write, result.presentIndex) ? result.presentIndex : undefined;
}

function contentionError(advice: string): KommanderError {
  return new KommanderError(
    `other writes of the key kept coming between the test of the condition and the write; this request has written nothing, ${advice}`,
    { code: 'QUEUE_FULL' },
  );
}
