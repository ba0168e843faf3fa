// The types of the Prometheus client's single modules, which it declares only for its entry.

declare module '@prometheus-io/client/lib/registry.js' {
  import { Registry } from '@prometheus-io/client';

  export = Registry;
}

declare module '@prometheus-io/client/lib/metrics/*' {
  import type { Registry } from '@prometheus-io/client';

  const addTo: (registry: Registry) => void;
  export = addTo;
}
