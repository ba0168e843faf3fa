// Lets a program wait until its node is ready, by the rule of `verdict.ts`.

import { KommanderError, withoutEffect } from '../../../base/errors.ts';
import { wakeableSleep } from '../../../base/sleep.ts';
import { few } from '../../../base/wording.ts';
import { otherMembers, refusalAmong } from '../../peers/index.ts';
import { isOfAbsentMachine, lacksMachine } from '../../replica/index.ts';
import type { WaitOptions } from '../../shared/index.ts';
import { aborted, checkedOptions, checkOpen, limitsOf, nowMs, restMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { unreadyReasons } from './verdict.ts';

/** A verdict looks at every partition, so the pause after it has a tick for so many of them. */
const partitionsPerTick = 1_000;

/** As `KommanderNode.waitForReady`. */
export async function waitForReady(api: Api, options: WaitOptions | undefined): Promise<void> {
  const { settings, replicas } = api;
  const limits = limitsOf(api, checkedOptions(options), settings.joinTimeoutMs);
  const { signal = new AbortController().signal } = limits;
  // Only the peers may know that the cluster has run an image that lacks a machine.
  const askedUntilMs = Math.min(limits.deadlineMs, nowMs(api) + 3 * settings.electionMs);
  for (;;) {
    checkOpen(api);
    if (signal.aborted) throw aborted(signal, false);
    const reasons = unreadyReasons(api);
    if (reasons.length === 0) return;
    checkNoneStopped(api, nowMs(api) >= askedUntilMs);
    if (nowMs(api) >= limits.deadlineMs) {
      const reason = few(reasons).join('; ');
      const refusal = refusalAmong(api.peers, otherMembers(api.peers));
      const why = refusal === undefined ? reason : `${reason} (${refusal})`;
      throw new KommanderError(`this node is not ready: ${why}. node.explain() says more`, {
        code: 'NOT_READY',
        details: { reason },
      });
    }
    const pauseMs = settings.tickMs * Math.ceil(replicas.partitions.size / partitionsPerTick);
    await wakeableSleep(settings.clock, Math.min(pauseMs, restMs(api, limits)), { signal });
  }
}

/** Only a restart helps a replica that has stopped, so waiting would merely hide its error. */
function checkNoneStopped({ replicas, cluster }: Api, hasAskedPeers: boolean): void {
  for (const { id, stopError } of replicas.partitions.values()) {
    // A new cluster of services is about to remove the partitions that have no machine.
    if (stopError === undefined || stopError.code === 'UNKNOWN_PARTITION') continue;
    if ((hasAskedPeers ? isOfAbsentMachine : lacksMachine)(replicas, id)) continue;
    if (id === 0 || cluster.map.entries.has(id)) throw withoutEffect(stopError);
  }
}
