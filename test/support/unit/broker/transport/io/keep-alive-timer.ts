import { readFileSync } from 'node:fs';

/** Returns whether the kernel runs the keep-alive timer of a connection that a listener has accepted. */
export function hasKeepAliveTimer(port: number): boolean {
  const local = `0100007F:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  return new RegExp(`: ${local} \\S+ 01 \\S+ 02:`).test(readFileSync('/proc/net/tcp', 'latin1'));
}
