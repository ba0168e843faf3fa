// A service may have a function `health`, which looks at its state and reports problems (findings)
// and measurements (gauges). A node calls it on each of its replicas, when it also checks their
// consumers and timers. It shows the findings in `kommander explain`, and the gauges in its
// metrics.

import { reasonOf } from './commands/thrown.ts';

/** What the option `health` of a service returns. */
export interface Health {
  /** Up to 64. Only tokens with full access see their texts. */
  readonly findings: readonly MachineFinding[];
  /** Up to 1,000. */
  readonly gauges?: readonly Gauge[] | undefined;
}

/** A `Finding`, to which the node adds the partition. */
export interface MachineFinding {
  /** Default: `service-unhealthy`, which also replaces a cause that the node does not know. */
  readonly cause?: string | undefined;
  readonly severity: 'critical' | 'warning' | 'info';
  readonly summary: string;
  /** Up to 64 lines. */
  readonly evidence: readonly string[];
  readonly nextStep: string;
}

/**
 * One measurement. The metric `kommander.service.gauge` shows its sum over a node's replicas,
 * labelled with the name and the label values. The machines that come with Kommander have metrics
 * of their own. Read-only tokens see the metrics, with these labels.
 */
export type Gauge = readonly [name: string, value: number, ...labelValues: string[]];

export const healthLimits = { listMax: 64, gaugesMax: 1_000 } as const;

/**
 * The answer of `health`, cut to its limits and made fit to send to other nodes. If `health` throws
 * or its answer is malformed, the result is a finding about that.
 */
export function checkedHealth(ask: () => Health | undefined): Health | undefined {
  try {
    const health = ask();
    if (health === undefined) return undefined;
    const { findings, gauges = [] } = health;
    if (!findings.every(isFinding) || !gauges.every(isGauge))
      throw new TypeError('its answer does not have the type Health');
    const { listMax, gaugesMax } = healthLimits;
    return {
      findings: findings.slice(0, listMax).map((each) => ({
        cause: each.cause ?? '',
        severity: each.severity,
        summary: each.summary.toWellFormed(),
        evidence: each.evidence.slice(0, listMax).map((line) => line.toWellFormed()),
        nextStep: each.nextStep.toWellFormed(),
      })),
      gauges: gauges.slice(0, gaugesMax),
    };
  } catch (error) {
    const summary = 'the function health of a service has failed';
    const evidence = [reasonOf(error).toWellFormed()];
    const nextStep = 'Correct it. That needs no new version, because it changes nothing.';
    return { findings: [{ cause: '', severity: 'warning', summary, evidence, nextStep }] };
  }
}

function isFinding({ cause = '', severity, summary, evidence, nextStep }: MachineFinding): boolean {
  return (
    ['critical', 'warning', 'info'].includes(severity) &&
    [cause, summary, nextStep, ...evidence].every((text) => typeof text === 'string')
  );
}

function isGauge([name, value, ...labels]: Gauge): boolean {
  return Number.isFinite(value) && [name, ...labels].every((text) => typeof text === 'string');
}
