/** The targets of `npm run perf -- fleet`. Each runs as it is shipped, except for the settings in this file. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import type { Certificate } from '../certificate.js';
import { ClusterNode } from '../cluster-node.js';
import { configureFlashMq, type FlashMqListener } from '../flashmq.js';
import { CHOSEN_SHAPE } from '../shape.js';
import { FLOOR, freePort, type Launch, ROOT, startServer, targetVersion } from '../targets.js';
import { TRANSPORTS, type Transport } from './scenes.js';

export interface Broker {
  readonly name: string;
  /** Brokers of one name differ in their variant, and the best result of each figure counts. */
  readonly variant?: string;
  /** It is undefined if the broker is not installed or not built. */
  readonly version: string | undefined;
  readonly transports: readonly Transport[];
  start(transport: Transport): Promise<Endpoint>;
}

export interface Endpoint {
  /** The arguments with which the load generator finds the broker and its processes. */
  readonly load: readonly string[];
  stop(): Promise<void>;
}

type Ports = Readonly<Record<Transport, number>>;
type Launcher = (directory: string, ports: Ports, transport: Transport) => Omit<Launch, 'awaits'>;

const SCHEMES: Readonly<Record<string, { transport: Transport; port: number }>> = {
  'mqtt:': { transport: 'tcp', port: 1883 },
  'mqtts:': { transport: 'tls', port: 8883 },
  'wss:': { transport: 'wss', port: 443 },
};

const makeDirectory = () => mkdtempSync(path.join(os.tmpdir(), 'shoalmq-perf-fleet-'));

function starter(launcher: Launcher): Broker['start'] {
  return async transport => {
    const directory = makeDirectory();
    const ports = { tcp: await freePort(), tls: await freePort(), wss: await freePort() };
    const launch = { ...launcher(directory, ports, transport), awaits: [ports[transport]] };
    const { pid, stop } = await startServer(directory, launch);
    return { load: ['--port', String(ports[transport]), '--pid', String(pid)], stop };
  };
}

function listenerSettings(transport: Transport, port: number, certificate: Certificate): string[] {
  const keys = { enabled: true, port, ...(transport === 'tcp' ? {} : certificate) };
  return Object.entries(keys).map(([key, value]) => `listeners.${transport}.${key}=${value}`);
}

/** Returns ShoalMQ as it is built in the checkout `root`. */
export function shoalMq(name: string, root: string, certificate: Certificate): Broker {
  return {
    name,
    version: targetVersion('shoalmq', { root }),
    transports: TRANSPORTS,
    start: starter((directory, ports, transport) => {
      const settings = [
        ...(transport === 'tcp' ? [] : [`listeners.tcp.port=${ports.tcp}`]),
        ...listenerSettings(transport, ports[transport], certificate),
        'listeners.ws.enabled=false',
        'metrics.port=0',
        'admin.port=0',
        `node.dataDir=${path.join(directory, 'data')}`,
      ];
      const args = [path.join(root, 'dist', 'cli.js'), 'start', ...settings.flatMap(one => ['--set', one])];
      return { command: process.execPath, args };
    }),
  };
}

/** Returns three nodes. Clients connect to them in turn, and their CPU time is summed. */
function cluster(certificate: Certificate): Broker {
  return {
    name: 'cluster',
    version: `${targetVersion('shoalmq')}, three nodes`,
    transports: TRANSPORTS,
    start: async transport => {
      const directory = makeDirectory();
      const ports = [await freePort(), await freePort(), await freePort()];
      const nodes = await ClusterNode.make(directory, 3, at =>
        listenerSettings(transport, ports[at]!, certificate),
      );
      const stop = async () => {
        await Promise.all(nodes.map(node => node.stop()));
        rmSync(directory, { recursive: true, force: true });
      };
      await Promise.all(nodes.map(node => node.start())).catch(async error => {
        await stop();
        throw error;
      });
      return { load: ['--port', ports.join(), '--pid', nodes.map(node => node.pid).join()], stop };
    },
  };
}

function mosquitto({ certFile, keyFile }: Certificate): Broker {
  return {
    name: 'mosquitto',
    version: targetVersion('mosquitto'),
    transports: TRANSPORTS,
    start: starter((directory, ports, transport) => {
      const file = path.join(directory, 'mosquitto.conf');
      const lines = [
        // Started by root, mosquitto would change to a user who cannot read the key.
        `user ${os.userInfo().username}`,
        'allow_anonymous true',
        'max_queued_messages 0',
        // The other targets do the same. Nagle's algorithm would delay a message by up to 40 ms.
        'set_tcp_nodelay true',
        // They log nothing for a connection either.
        'connection_messages false',
        `listener ${ports.tcp} 127.0.0.1`,
      ];
      if (transport !== 'tcp') {
        lines.push(`listener ${ports[transport]} 127.0.0.1`, `certfile ${certFile}`, `keyfile ${keyFile}`);
      }
      if (transport === 'wss') lines.push('protocol websockets');
      writeFileSync(file, `${lines.join('\n')}\n`);
      return { command: 'mosquitto', args: ['-c', file] };
    }),
  };
}

/** Returns FlashMQ with its default of a thread for each core, and with one thread. */
export function flashMq(binary: string, certificate: Certificate): Broker[] {
  return [false, true].map(hasOneThread => ({
    name: 'flashmq',
    variant: hasOneThread ? 'one thread' : 'default',
    version: `${targetVersion('flashmq', { flashmq: binary })}, the better of one thread and its default`,
    transports: TRANSPORTS,
    start: starter((directory, ports, transport) => {
      const listener: FlashMqListener = {
        protocol: transport === 'wss' ? 'websockets' : 'mqtt',
        port: ports[transport],
        certificate: transport === 'tcp' ? undefined : certificate,
        noDelay: true,
      };
      return {
        command: binary,
        args: configureFlashMq(directory, hasOneThread ? 1 : CHOSEN_SHAPE?.mqtt, listener),
      };
    }),
  }));
}

function floors({ certFile, keyFile }: Certificate): Broker[] {
  const script = path.join(import.meta.dirname, 'node-floor.js');
  return [
    {
      name: 'floor',
      version: 'bare epoll and OpenSSL in C',
      transports: ['tcp', 'tls'],
      start: starter((_, { tcp, tls }) => ({
        command: FLOOR,
        args: ['--port', String(tcp), '--tls', String(tls), certFile, keyFile],
      })),
    },
    {
      name: 'node-floor',
      version: 'bare node:net and node:tls',
      transports: ['tcp', 'tls'],
      start: starter((_, { tcp, tls }) => ({
        command: process.execPath,
        args: [script, String(tcp), String(tls), certFile, keyFile],
      })),
    },
  ];
}

export const BUILT_IN_NAMES = ['shoalmq', 'cluster', 'mosquitto', 'floor', 'node-floor'] as const;

export function builtInBrokers(certificate: Certificate): Broker[] {
  return [
    shoalMq('shoalmq', ROOT, certificate),
    cluster(certificate),
    mosquitto(certificate),
    ...floors(certificate),
  ];
}

/** Returns a broker that runs already. Each URL gives one transport. Without `pids`, its CPU time is not measured. */
export function brokerAt(name: string, texts: readonly string[], pids: string | undefined): Broker {
  const loads = new Map<Transport, string[]>();
  const hosts = new Set<string>();
  for (const text of texts) {
    const url = URL.canParse(text) ? new URL(text) : undefined;
    const scheme = url === undefined ? undefined : SCHEMES[url.protocol];
    if (url === undefined || scheme === undefined || url.hostname === '') {
      throw new Error(`a URL of ${name} is not mqtt://HOST, mqtts://HOST or wss://HOST/PATH.`);
    }
    if (loads.has(scheme.transport))
      throw new Error(`${name} has two URLs that begin with ${url.protocol}//.`);
    const load = ['--host', url.hostname, '--port', url.port || String(scheme.port)];
    if (scheme.transport === 'wss') load.push('--ws-path', url.pathname + url.search);
    if (url.username !== '') load.push('--user', decodeURIComponent(url.username));
    if (url.password !== '') load.push('--password', decodeURIComponent(url.password));
    if (pids !== undefined) load.push('--pid', pids);
    loads.set(scheme.transport, load);
    hosts.add(url.hostname);
  }
  return {
    name,
    version: `at ${[...hosts].join(', ')}`,
    transports: [...loads.keys()],
    start: async transport => ({ load: loads.get(transport)!, stop: async () => {} }),
  };
}
