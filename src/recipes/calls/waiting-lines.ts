// Calls that wait for the same thing stand in one line, a FIFO queue. Only the first makes
// attempts, so that one change does not make all of them read or write.

import type { Context, Waiter } from './context.ts';

/** Lets the first call of every line look again. @returns how many these are */
export function wakeAll({ lines }: Context): number {
  for (const [first] of lines.values()) wake(first);
  return lines.size;
}

/** As `wakeAll`, for the lines of one recipe. */
export function wakeNamed({ linesByName }: Context, name: string): number {
  const lines = linesByName.get(name);
  for (const [first] of lines ?? []) wake(first);
  return lines?.size ?? 0;
}

/** As `wakeAll`, for the calls that no command will wake. */
export function wakePolled({ lines }: Context): number {
  let count = 0;
  for (const [first] of lines.values()) {
    if (!first?.isPolled) continue;
    wake(first);
    count += 1;
  }
  return count;
}

/** Puts a call at the end of its line, unless it is in it. The first of a new line is woken. */
export function enter({ lines, linesByName }: Context, waiter: Waiter): void {
  if (lines.get(waiter.line)?.add(waiter)) return;
  const { name } = waiter;
  const line = new Set([waiter]);
  lines.set(waiter.line, line);
  if (name !== undefined) linesByName.set(name, (linesByName.get(name) ?? new Set()).add(line));
  wake(waiter);
}

/** Takes a call out of its line, if it is in it, and wakes the first of the others. */
export function leave({ lines, linesByName }: Context, waiter: Waiter): void {
  const line = lines.get(waiter.line);
  if (!line?.delete(waiter)) return;
  if (line.size > 0) return wake(line.values().next().value);
  lines.delete(waiter.line);
  if (waiter.name === undefined) return;
  const named = linesByName.get(waiter.name);
  named?.delete(line);
  if (named?.size === 0) linesByName.delete(waiter.name);
}

/**
 * Call it when an attempt has ended. If the call has stepped aside, the first of its line may be
 * waiting for its outcome, which need not change the state, and so is woken here.
 */
export function wakeLineIfAside({ lines }: Context, waiter: Waiter): void {
  const line = lines.get(waiter.line);
  if (line && !line.has(waiter)) wake(line.values().next().value);
}

/** Lets a call make an attempt: now, or after the one that it is making. */
export function wake(waiter: Waiter | undefined): void {
  if (waiter === undefined) return;
  waiter.isDue = true;
  waiter.resume?.();
}

/** Resolves at once if the call has been woken since this last resolved. */
export async function untilWoken(waiter: Waiter): Promise<void> {
  if (!waiter.isDue) {
    await new Promise<void>((resolve) => {
      waiter.resume = resolve;
    });
  }
  waiter.isDue = false;
  waiter.resume = undefined;
}
