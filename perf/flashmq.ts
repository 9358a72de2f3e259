/** FlashMQ's configuration. Depending on the load, it is faster with one thread or with its default of one for each core. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Certificate } from './certificate.js';

export interface FlashMqListener {
  readonly protocol: 'mqtt' | 'websockets';
  readonly port: number;
  readonly certificate?: Certificate | undefined;
  readonly noDelay?: boolean;
}

function listenBlock({ protocol, port, certificate, noDelay = false }: FlashMqListener): string[] {
  return [
    'listen {',
    `protocol ${protocol}`,
    'inet_protocol ip4',
    'inet4_bind_address 127.0.0.1',
    `port ${port}`,
    `tcp_nodelay ${noDelay}`,
    ...(certificate ? [`fullchain ${certificate.certFile}`, `privkey ${certificate.keyFile}`] : []),
    '}',
  ];
}

/**
 * Writes the configuration into `directory`, and returns the arguments that start FlashMQ with it. Without `threads` it
 * keeps its default.
 */
export function configureFlashMq(
  directory: string,
  threads: number | undefined,
  listener: FlashMqListener,
): string[] {
  const file = path.join(directory, 'flashmq.conf');
  const lines = [
    'allow_anonymous true',
    // By default it drops a client's messages beyond 512 or 64 KiB in flight, and at QoS 0 beyond 1 MiB.
    'max_qos_msg_pending_per_client 65535',
    `max_qos_bytes_pending_per_client ${2 ** 30}`,
    `client_max_write_buffer_size ${2 ** 30}`,
    // ShoalMQ logs nothing for a connection either.
    'log_level warning',
    ...(threads === undefined ? [] : [`thread_count ${threads}`]),
    ...listenBlock(listener),
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  return ['--config-file', file];
}
