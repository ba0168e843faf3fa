// Times the steps of a migration in a process, so that the node can report a slow migration with
// its slowest statement.

import { thresholds } from '../../base/thresholds.ts';
import type { SlowStatement } from '../../services/incidents.ts';
import type { Instance } from '../../services/instance.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Connection } from '../connection.ts';
import { describedStatement } from '../plans.ts';

/** The timing of one migration, or of its dry run. It starts at construction. */
export class MigrationTiming {
  readonly #connection: Connection;
  readonly #beganMs = systemClock.monotonicMs();
  #currentStep: { readonly sql: string | undefined; readonly sinceMs: number } | undefined;
  #slowest: (SlowStatement & { readonly elapsedMs: number }) | undefined;

  /**
   * @param connection has the tables as they were before the migration, and gives the query plans
   */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Ends the step before. @param sql undefined if the next step is no statement */
  step(sql: string | undefined): void {
    const sinceMs = systemClock.monotonicMs();
    const before = this.#currentStep;
    this.#currentStep = { sql, sinceMs };
    if (before?.sql === undefined) return;
    const elapsedMs = sinceMs - before.sinceMs;
    if (elapsedMs > (this.#slowest?.elapsedMs ?? 0))
      this.#slowest = { ...describedStatement(this.#connection.raw, before.sql), elapsedMs };
  }

  /** Tells the node if the migration to this version was slow, whether or not it has succeeded. */
  end({ partitionId = 0, onIncident }: Instance<object>, version: number): void {
    this.step(undefined);
    const elapsedMs = systemClock.monotonicMs() - this.#beganMs;
    if (elapsedMs < thresholds.slowMs) return;
    const work = { partitionId, name: String(version), elapsedMs, heldMs: 0 };
    onIncident?.({ kind: 'migration', ...this.#slowest, ...work });
  }
}
