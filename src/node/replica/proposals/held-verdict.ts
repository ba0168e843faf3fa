// Decides what becomes of the oldest held write, once the window has room for it. The function is
// pure; `admission.ts` gathers the facts. docs/internals/admission-control.md has it as a table.

import { queueDelayMs } from './next-window.ts';

export interface HeldFacts {
  /** The time that its caller has left, and had when the write was held. */
  readonly restMs: number;
  readonly timeoutMs: number;
  /** The estimate of its wait behind the entries before it. */
  readonly queueMs: number;
  /** @see Window */
  readonly baseMs: number;
  readonly lowestMs: number;
  /** The partition has lately answered other writes, so the load is why this one waits. */
  readonly isOverloaded: boolean;
  /** The partition sheds writes with this timeout. */
  readonly isShed: boolean;
  /** None of this node's admitted writes awaits its answer. */
  readonly isAlone: boolean;
}

export function heldVerdict(facts: HeldFacts): 'admit' | 'wait' | 'refuse' {
  const { restMs, timeoutMs, queueMs, baseMs, lowestMs, isOverloaded, isShed, isAlone } = facts;
  if (baseMs + queueMs <= restMs) return 'admit';
  // Near its deadline, an attempt would only make its outcome unknown.
  if (isOverloaded && restMs < lowestMs + Math.min(queueMs, queueDelayMs)) return 'refuse';
  // Even a partition that sheds needs answers, and a lone write with half of its time gives one.
  if (isOverloaded && isShed && !(isAlone && restMs > timeoutMs / 2)) return 'refuse';
  // The estimate may rest on a stall, or on a few slow calls. So a burst is not refused for it, but
  // goes on one proposal at a time until an answer corrects it.
  return isAlone ? 'admit' : 'wait';
}
