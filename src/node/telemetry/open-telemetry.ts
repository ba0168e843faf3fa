// Connects a node to the providers that the application has registered with OpenTelemetry, before or after the node was opened.
// Until there is one, the package is not even loaded.

import { createRequire } from 'node:module';
import type * as Api from '@opentelemetry/api';
import { releaseVersion } from '../../base/release.ts';
import type { Host } from '../host.ts';
import { openInstruments } from './instruments.ts';
import type { Providers } from './state.ts';
import { writeTracer } from './write-spans.ts';

/** Where all copies of version 1 of the API share what is registered. */
const registryKey = Symbol.for('opentelemetry.js.api.1');
const noProviders: Providers = {};

/** Called at the start and at every tick. */
export function followProviders(host: Host): void {
  const registered = (globalThis as { [registryKey]?: Providers })[registryKey];
  useProviders(host, registered ?? noProviders);
}

/** Otherwise a meter provider would keep the closed node in memory. */
export function leaveProviders(host: Host): void {
  useProviders(host, noProviders);
}

function useProviders(host: Host, { metrics, trace }: Providers): void {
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
        host,
        api.metrics.getMeter('kommander', releaseVersion),
      );
    if (trace !== undefined) telemetry.traceWrite = writeTracer(host, api);
  } catch (error) {
    host.observe({ level: 'warn', name: 'telemetry-failed', fields: { error } });
  }
}
