// Logs and counts the bugs (unexpected errors) in a typed state machine's `apply`, and remembers
// the last one of each partition.

import type { ApplyBug } from '../../../services/instance.ts';
import { observeMassEvent } from '../../replica/index.ts';
import { messageText, nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

/**
 * Every command may hit the same bug. So in one period, a partition logs at most `messagesMax`
 * different bugs, each once.
 */
export const bugLogLimits = { periodMs: 10_000, messagesMax: 8 } as const;

export function noteBug(api: Api, { partitionId, index, error }: ApplyBug): void {
  const { bugs } = api.history;
  const atMs = nowMs(api);
  const message = messageText(`${error.name}: ${error.message}`);
  const before = bugs.get(partitionId);
  const count = (before?.count ?? 0) + 1;
  const isInPeriod = before !== undefined && atMs - before.logged.sinceMs < bugLogLimits.periodMs;
  const logged = isInPeriod ? before.logged : { sinceMs: atMs, messages: new Set<string>() };
  bugs.set(partitionId, { count, index, message, atMs, logged });
  api.meters.applyBugs += 1;
  if (logged.messages.has(message) || logged.messages.size >= bugLogLimits.messagesMax) return;
  logged.messages.add(message);
  const fields = { partitionId, index, count, error, stack: error.stack };
  observeMassEvent(api.replicas, { level: 'error', name: 'apply-bug', fields });
}
