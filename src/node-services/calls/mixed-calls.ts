// Prepares service calls during a rolling deployment, when partitions may run different versions of
// the service and switch (migrate) to a later one at any time. A call then carries an input for
// each version that its partition may be in. A service with builds (code bundles that the cluster
// numbers as versions) is different: its call is prepared for one version only (`build-calls.ts`).

import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { type EarlyCall, versionRefusal } from '../../node/replica/index.ts';
import type { CallOptions, ReadOptions, Route, WaitOptions } from '../../node/shared/index.ts';
import type { Call } from '../../services/call.ts';
import { parsed } from '../../services/commands/schema.ts';
import { versionFailure } from '../../services/service/apply-entry.ts';
import { callIn, keyOf, type UnparsedCall } from '../../services/service/calls.ts';
import { lastNumberOf } from '../../services/service/versions.ts';
import { buildCallAt } from './build-calls.ts';
import { CallTime } from './call-time.ts';
import { versionAt } from './encoded-queries.ts';
import {
  type Method,
  parsedInTime,
  roundsMax,
  type ServiceAccess,
  singleInputCall,
} from './service-access.ts';

export interface Pending<Options> {
  readonly route: Route;
  readonly key: string;
  /** The caller's raw input. `input` is the newest schema's output for it. */
  readonly rawInput: unknown;
  readonly input: unknown;
  readonly options: Options;
  readonly ifRangeVersion?: number;
}

/**
 * Asks the partition for its version, and parses the input for that version and all later ones. If
 * one of them does not accept the input, the call waits for a switch.
 *
 * @returns the call, and the options with what is left of the timeout
 * @throws MACHINE_VERSION
 */
export async function prepareMixedVersionCall<Options extends CallOptions>(
  method: Method,
  pending: Pending<Options>,
): Promise<readonly [Call, Options]> {
  const { access, name: command } = method;
  const { owner, versions } = access;
  const { route, options } = pending;
  const time = new CallTime(owner.timing, options);
  const isRetried = method.kind === 'commands' && options.retry === true;
  // A read that needs no quorum must not need one for its version.
  const { consistency, maxStalenessMs } = options as ReadOptions;
  let versionReadOptions = versions.builds && consistency && { consistency, maxStalenessMs };
  for (let round = 1; ; round++) {
    const partitionVersion = await (isRetried
      ? versionWithRetries(access, route, time)
      : versionAt(access, route, time.remainingOptions(), versionReadOptions));
    const callAtVersion = { ...partitionVersion, command };
    const { version } = callAtVersion;
    const { builds } = versions;
    if (builds !== undefined && version > builds.lastNumber)
      await awaitBuildOfVersion(access, callAtVersion, time);
    if (builds !== undefined && (await access.waitForBuild(callAtVersion, time))) continue;
    const call = await (builds === undefined
      ? callAt(method, pending, { version, time })
      : buildCallAt(method, pending, { builds, version, time }));
    // Without `inputs`, the partition's present version does not accept the call.
    if ('inputs' in call) return [call, time.remainingOptions()];
    versionReadOptions = undefined;
    try {
      if (callAtVersion.version > versions.newest.number || round > versions.all.length + roundsMax)
        throw versionFailure(callAtVersion).toError(false);
      const { timeoutMs, signal } = time.remainingOptions();
      await owner.awaitSwitch(callAtVersion, { timeoutMs, signal } as WaitOptions);
    } catch (error) {
      throw isKommanderError(error, 'MACHINE_VERSION') ? Object.assign(error, call) : error;
    }
  }
}

/**
 * The call for a partition in this version. If there is none, the result is `{ cause }` with the
 * error of an earlier version's schema, or `{}` for any other reason. From `method.sameSince` on,
 * all versions have the newest input schema.
 */
async function callAt(
  method: Method,
  { key, rawInput, input }: Pending<CallOptions>,
  { version, time }: { readonly version: number; readonly time: CallTime<WaitOptions> },
): Promise<Call | { readonly cause?: unknown }> {
  const { access, kind, name } = method;
  const { all, oldest, newest } = access.versions;
  if (version < oldest.number || version > newest.number) return {};
  if (version >= method.sameSince) return singleInputCall(method, key, input);
  const inputs: unknown[] = [];
  for (const { number, [kind]: operations } of all.slice(version - oldest.number)) {
    const operation = operations.get(name);
    if (operation === undefined) return {};
    try {
      const hasNewestSchema = number >= method.sameSince;
      const schema = operation.options?.input;
      const value = hasNewestSchema
        ? input
        : (await parsedInTime(time, parsed(schema, rawInput))).value;
      // The call was routed by the key of the newest version, so every version must give the same
      // key.
      if (operation.options?.key !== undefined && keyOf(operation, value) !== key) return {};
      inputs.push(value);
    } catch (cause) {
      if (isKommanderError(cause, 'WAIT_TIMEOUT') || isKommanderError(cause, 'ABORTED'))
        throw cause;
      return { cause };
    }
  }
  return {
    name,
    key,
    firstVersion: version,
    lastVersion: newest.number,
    inputs,
    caller: method.caller,
    hidesCaller: method.hidesCaller,
    isOfHandler: method.isOfHandler,
  };
}

/** The pause between two requests for the version is `attemptMs` divided by this. */
const pausesPerAttempt = 50;

/**
 * Asks for the version, and retries until the timeout as a retried write does, so that
 * neither a lost connection nor a silent leader ends the call.
 */
async function versionWithRetries(
  access: ServiceAccess,
  route: Route,
  time: CallTime<CallOptions>,
): ReturnType<typeof versionAt> {
  const { clock, attemptMs } = access.owner.timing;
  for (;;) {
    try {
      const timeoutMs = Math.max(1, Math.min(attemptMs, time.restMs));
      return await versionAt(access, route, { ...time.remainingOptions(), timeoutMs });
    } catch (error) {
      if (!isKommanderError(error) || !error.retryable || error.code === 'QUEUE_FULL') throw error;
      const pauseMs = Math.ceil(attemptMs / pausesPerAttempt);
      if (time.restMs <= pauseMs) throw error;
      await time.waitFor(sleep(clock, pauseMs), () => error);
    }
  }
}

/**
 * A query for the build in which a partition is; undefined without builds, or if that build does
 * not take the query.
 *
 * @throws MACHINE_VERSION, ABORTED
 */
export async function queryInBuild(
  access: ServiceAccess,
  unparsedCall: UnparsedCall,
  callAtVersion: EarlyCall,
  options: WaitOptions,
): Promise<Call | undefined> {
  const { builds } = access.versions;
  if (builds === undefined) return undefined;
  await awaitBuildOfVersion(access, callAtVersion, new CallTime(access.owner.timing, options));
  const version = builds.at(callAtVersion.version);
  return version && (await callIn(version, 'queries', unparsedCall).catch(() => undefined));
}

/**
 * Waits for the map that says which build the partition's version is.
 * @throws MACHINE_VERSION, ABORTED
 */
async function awaitBuildOfVersion(
  { owner: { timing }, versions }: ServiceAccess,
  callAtVersion: EarlyCall,
  time: CallTime<WaitOptions>,
): Promise<void> {
  const late = (): Error => versionRefusal(callAtVersion, []);
  for (let count = 0; callAtVersion.version > lastNumberOf(versions); count++) {
    if (count === buildPollsMax) throw late();
    await time.waitFor(sleep(timing.clock, timing.attemptMs / buildPollsMax), late);
  }
}

/** `awaitBuildOfVersion` polls this many times, within `attemptMs`. */
const buildPollsMax = 500;
