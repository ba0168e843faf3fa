// OpenTelemetry stays in the application's thread, where its providers and the caller's context
// are. So do the handles of services, whose meters the node's thread gets at every tick.

import {
  detachTelemetryProviders,
  syncTelemetryProvidersWith,
} from '../../node/api/metrics/open-telemetry.ts';
import type { NodeSettings } from '../../node/shared/options.ts';
import type { Telemetry } from '../../node/shared/state/telemetry.ts';
import type { Metering } from '../../node/shared/telemetry/operations.ts';
import { newTelemetry } from '../../node/shared/telemetry/probes.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Thread } from './thread.ts';
import type { View } from './view.ts';

export interface OpenTelemetry {
  readonly telemetry: Telemetry;
  readonly metering: Metering;
  readonly sendMeters: () => void;
  close(): void;
}

/** Looks for new providers at every tick, as a node does. */
export function openTelemetry(settings: NodeSettings, thread: Thread, view: View): OpenTelemetry {
  const { telemetry, meters } = newTelemetry();
  const observed = { settings, observe: settings.logger, telemetry, node: { tickCount: 0 } };
  let sentCount = 0;
  const sendMeters = (): void => {
    const { services = [] } = meters;
    const count = services
      .flatMap(({ outcomes }) => Object.values(outcomes))
      .reduce((sum, each) => sum + each, services.length);
    if (count !== sentCount && thread.endedBy === undefined)
      thread.channel.tell('serviceMeters', services);
    sentCount = count;
  };
  let timer: Timer;
  const tick = (): void => {
    const { instruments } = telemetry;
    observed.node.tickCount += 1;
    sendMeters();
    syncTelemetryProvidersWith(observed, () => view.get('metrics'));
    if (telemetry.instruments !== instruments)
      thread.channel.tell('wantDurations', telemetry.instruments !== undefined);
    timer = settings.clock.setTimer(settings.tickMs, tick);
  };
  tick();
  return {
    telemetry,
    metering: { ...observed, meters },
    sendMeters,
    close() {
      timer.cancel();
      detachTelemetryProviders(observed);
    },
  };
}
