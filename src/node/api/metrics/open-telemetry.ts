// Connects a node to the providers that the application has registered with OpenTelemetry, before
// or after the node was opened. The providers are taken from the global registry that all copies of
// the API share. So the package is never loaded, and may be anywhere, also in a bundle.

import type { ContextManager, MeterProvider, TracerProvider } from '@opentelemetry/api';
import { releaseVersion } from '../../../base/release.ts';
import type { Metric, Observed } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { metricsOf } from './current-values.ts';
import { openInstruments } from './instruments.ts';
import { writeTracer } from './write-spans.ts';

/** Where all copies of version 1 of the API share what is registered. */
const registryKey = Symbol.for('opentelemetry.js.api.1');
const noProviders: Registry = {};

interface Registry {
  readonly metrics?: MeterProvider;
  readonly trace?: TracerProvider;
  readonly context?: ContextManager;
}

/** Called at the start and at every tick. */
export function syncTelemetryProviders(api: Api): void {
  syncTelemetryProvidersWith(api, () => metricsOf(api));
}

/** As `syncTelemetryProviders`, for a node whose host is in another thread. */
export function syncTelemetryProvidersWith(api: Observed, collect: () => Metric[]): void {
  useProviders(api, registered() ?? noProviders, collect);
}

function registered(): Registry | undefined {
  return (globalThis as { [registryKey]?: Registry })[registryKey];
}

/** Called at closing, because a meter provider would keep the closed node in memory. */
export function detachTelemetryProviders(api: Observed): void {
  useProviders(api, noProviders, () => []);
}

function useProviders(api: Observed, { metrics, trace }: Registry, collect: () => Metric[]): void {
  const { telemetry } = api;
  const { providers, instruments } = telemetry;
  if (metrics === providers.metrics && trace === providers.trace) return;
  telemetry.providers = { metrics, trace };
  telemetry.instruments = undefined;
  telemetry.traceWrite = undefined;
  try {
    instruments?.close();
    if (metrics !== undefined)
      telemetry.instruments = openInstruments(
        api.settings.nodeId,
        metrics.getMeter('kommander', releaseVersion),
        collect,
      );
    if (trace !== undefined)
      telemetry.traceWrite = writeTracer(api, trace, () => registered()?.context?.active());
  } catch (error) {
    api.observe({ level: 'warn', name: 'telemetry-failed', fields: { error } });
  }
}
