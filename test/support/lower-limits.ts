// Lets a test reach a limit cheaply.

import type { TestContext } from 'node:test';

/** Changes some limits until the test has ended. */
export function lowerLimits<Limits extends object>(
  t: TestContext,
  limits: Limits,
  lower: { readonly [Name in keyof Limits]?: Limits[Name] extends number ? number : Limits[Name] },
): void {
  const usual = Object.fromEntries(Object.entries(limits).filter(([name]) => name in lower));
  t.after(() => Object.assign(limits, usual));
  Object.assign(limits, lower);
}
