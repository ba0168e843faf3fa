// A reader for the SDK of OpenTelemetry that collects only when it is asked.

import { MetricReader } from '@opentelemetry/sdk-metrics';

export class PulledMetrics extends MetricReader {
  protected async onShutdown(): Promise<void> {}
  protected async onForceFlush(): Promise<void> {}
}
