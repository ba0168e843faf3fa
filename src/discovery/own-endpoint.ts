// Checks the endpoint that a node announces.

import { isWildcardEndpoint, parseEndpoint } from '../base/endpoint.ts';
import { invalidOption } from '../base/errors.ts';
import type { DiscoveryContext } from '../ports/discovery.ts';

/** @throws INVALID_OPTION other nodes cannot use the endpoint */
export function checkOwnEndpoint({ self }: DiscoveryContext): void {
  parseEndpoint(self.endpoint, { option: 'advertise' });
  if (!isWildcardEndpoint(self.endpoint)) return;
  throw invalidOption(
    'advertise',
    `is needed: this node listens on ${self.endpoint}, which other nodes cannot use; set the address that reaches it`,
  );
}
