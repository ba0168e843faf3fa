// Connects a node to the providers that the application has registered with OpenTelemetry, before or after the node was opened.
// Until there is one, the package is not even loaded.

import { createRequire } from 'node:module';
import type * as Api from '@opentelemetry/api';
import { releaseVersion } from '../../base/release.ts';
import type { Host } from '../host.ts';
import type { Metric } from './api.ts';
import { metricsOf } from './collecting.ts';
import { openInstruments } from './instruments.ts';
import type { Providers } from './state.ts';
import { type Observed, writeTracer } from './write-spans.ts';

/** Where all copies of version 1 of the API share what is registered. */
const registryKey = Symbol.for('opentelemetry.js.api.1');
const noProviders: Providers = {};

/** Called at the start and at every tick. */
export function followProviders(host: Host): void {
  followProvidersWith(host, () => metricsOf(host));
}

/** The same for a node whose host is in another thread. */
export function followProvidersWith(host: Observed, collect: () => Metric[]): void {
  const registered = (globalThis as { [registryKey]?: Providers })[registryKey];
  useProviders(host, registered ?? noProviders, collect);
}

/** Otherwise a meter provider would keep the closed node in memory. */
export function leaveProviders(host: Observed): void {
  useProviders(host, noProviders, () => []);
}

function useProviders(
  host: Observed,
  { metrics, trace }: Providers,
  collect: () => Metric[],
): void {
  const { telemetry } = host;
  const { providers, instruments } = telemetry;
  if (metrics === providers.metrics && trace === providers.trace) return;
  telemetry.providers = { metrics, trace };
  telemetry.instruments = undefined;
  telemetry.traceWrite = undefined;
  try {
    instruments?.close();
    if (metrics === undefined && trace === undefined) return;
    const api = createRequire(import.meta.url)('@opentelemetry/api') as typeof Api;
    if (metrics !== undefined)
      telemetry.instruments = openInstruments(
        host.settings.nodeId,
        api.metrics.getMeter('kommander', releaseVersion),
        collect,
      );
    if (trace !== undefined) telemetry.traceWrite = writeTracer(host, api);
  } catch (error) {
    host.observe({ level: 'warn', name: 'telemetry-failed', fields: { error } });
  }
}
