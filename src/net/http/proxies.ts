// Recognizes the requests that a proxy has passed on. A port on loopback without authentication
// trusts its callers for being on this host, but a proxy's callers may be anywhere. Any one sign is
// enough, so a caller can add to the signs, and gains nothing by that.

import type { IncomingHttpHeaders } from 'node:http';
import { isLoopbackHost } from '../../base/endpoint.ts';
import type { RequestHead } from './request-body.ts';

/** The headers that proxies, tunnels and CDNs add, such as `x-forwarded-for` and `x-real-ip`. */
const proxyHeader =
  /^(?:via|cdn-loop|x-scheme|x-(?:envoy|original)-.*|tailscale-.*|(?:.*-)?(?:forwarded(?:-.*)?|(?:real|client|connecting)-?ip))$/;

/** The addresses by which a program may call this host besides those of loopback. */
const wildcardHosts: readonly string[] = ['0.0.0.0', '::'];

/** The names of the headers that only a proxy sends. */
export function proxyHeadersIn(headers: IncomingHttpHeaders): string[] {
  return Object.keys(headers).filter((name) => proxyHeader.test(name));
}

/**
 * What shows that a request to a port on loopback has come through a proxy, in words; undefined if
 * nothing does.
 *
 * @param isLocalName whether a host name is one of this host
 */
export function signOfProxy(
  { headers, httpVersion, socket }: RequestHead,
  isLocalName: (name: string) => boolean,
): string | undefined {
  const [header] = proxyHeadersIn(headers);
  if (header !== undefined) return `it has the header ${header.slice(0, 64)}`;
  // With nothing but `proxy_pass`, nginx leaves no other sign.
  if (httpVersion === '1.0') return 'it uses HTTP/1.0';
  for (const host of [headers.host, headers[':authority']])
    if (host !== undefined && !namesThisPort(String(host), socket.localPort, isLocalName))
      return 'its header Host names another server';
  return undefined;
}

function namesThisPort(
  host: string,
  localPort: number | undefined,
  isLocalName: (name: string) => boolean,
): boolean {
  // Nearly every request ends here, and need not pay for a parser. The HTTP/2 of Node.js leaves out
  // the brackets of an IPv6 address.
  if (/^(?:127\.0\.0\.1|localhost|::1)(?::\d+)?$/.test(host)) return true;
  const { hostname = '', port = '' } = URL.parse(`http://${host}`) ?? {};
  const name = hostname.replace(/^\[|\]$|\.$/g, '');
  // These may have any port, as at the near end of `ssh -L` or `kubectl port-forward`.
  if (isLoopbackHost(name) || name.endsWith('.localhost') || wildcardHosts.includes(name))
    return true;
  // The name of this host is often that of its public web server too, which has another port.
  return Number(port || 80) === localPort && isLocalName(name);
}
