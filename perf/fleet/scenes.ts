/**
 * The scenes of the Open MQTT Benchmark Suite (github.com/emqx/mqttbs), and one in which clients connect and leave.
 * They keep the suite's shapes, its QoS 1 and its single messages, at sizes that one machine can hold.
 */
export const TRANSPORTS = ['tcp', 'tls', 'wss'] as const;
export type Transport = (typeof TRANSPORTS)[number];

export const TRANSPORT_TITLES: Readonly<Record<Transport, string>> = {
  tcp: 'TCP',
  tls: 'TLS',
  wss: 'secure WebSocket',
};

/** One number of the load generator's JSON. Lower is better for all of them. */
export interface Figure {
  readonly label: string;
  readonly unit: string;
  readonly path: string;
  /** The factor from the generator's unit to `unit`. */
  readonly factor: number;
}

export interface Row {
  /** The scene and the transport, as in `pairs-tls`. */
  readonly name: string;
  readonly scene: SceneName;
  readonly transport: Transport;
  readonly title: string;
  /** Arguments of the load generator. The address, the transport and the times are added. */
  readonly load: readonly string[];
  readonly figures: readonly Figure[];
}

type Scene = (publishers: number, isSecure: boolean) => Pick<Row, 'title' | 'load' | 'figures'>;

/** The number of publishers at scale 1. A TLS client takes ten times as long to connect, and sends twice as often. */
const PUBLISHERS = { plain: 8000, secure: 2000 } as const;
/** These files stay free for the broker's own use, and for the clients that warm it up. */
const SPARE_FILES = 200;
const PUBLISHERS_MIN = 20;

const cpu = (label: string, path = 'broker.cpuUsPerMessage'): Figure => ({
  label,
  unit: 'µs',
  path,
  factor: 1,
});
const latency = (label: string, quantile: string): Figure => ({
  label: `${label}, ${quantile}`,
  unit: 'ms',
  path: `latencyUs.${quantile}`,
  factor: 1e-3,
});
const MESSAGE_FIGURES = [cpu('CPU per delivery'), latency('latency', 'p50'), latency('latency', 'p99')];

/** The suite's payload has 16 bytes. The generator needs 24 to account for each message. */
const MESSAGE = ['--qos', '1', '--payload', '24'];

const count = (value: number) => value.toLocaleString('en-US');
const words = (...parts: readonly (string | number)[]) => parts.map(String);

const SCENES = {
  pairs: (publishers, isSecure) => {
    const rate = isSecure ? 2 : 1;
    return {
      title: `Point to point: ${count(publishers)} pairs at ${rate} message${isSecure ? 's' : ''}/s each`,
      load: words('pairs', '-P', publishers, '--rate', rate, ...MESSAGE),
      figures: MESSAGE_FIGURES,
    };
  },
  'fan-out': (publishers, isSecure) => {
    const subscribers = Math.ceil(publishers / (isSecure ? 2 : 8));
    const rate = isSecure ? 1 : 2;
    return {
      title: `Fan-out: 5 publishers at ${rate} message${isSecure ? '' : 's'}/s each, to ${count(subscribers)} subscribers`,
      load: words('fan-out', '-P', 5, '-S', subscribers, '--rate', rate, ...MESSAGE),
      figures: MESSAGE_FIGURES,
    };
  },
  shared: (publishers, isSecure) => {
    const members = Math.max(2, Math.round(publishers / 100));
    const rate = isSecure ? 2 : 1;
    return {
      title: `Shared subscription: ${count(publishers)} publishers at ${rate} message${isSecure ? 's' : ''}/s each, to a group of ${members}`,
      load: words('shared', '-P', publishers, '-S', members, '--rate', rate, ...MESSAGE),
      figures: MESSAGE_FIGURES,
    };
  },
  connections: (publishers, isSecure) => {
    const rate = isSecure ? 250 : 2000;
    const [measured, before] = [1.5, 0.5].map(share => Math.round(share * publishers)) as [number, number];
    return {
      title: `Connections: ${count(measured)} clients connect at ${count(rate)}/s, subscribe and stay`,
      load: words('idle', '-C', measured, '--prime', before, '--rate', rate, '--qos', 1, '--settle', 1),
      figures: [
        cpu('CPU per connection', 'cpuUsPerConnection'),
        latency('time until SUBACK', 'p99'),
        { label: 'memory per connection', unit: 'kB', path: 'bytesPerConnection.pss', factor: 1e-3 },
      ],
    };
  },
  churn: () => ({
    title: 'Connect and leave: 64 clients at a time, as fast as the broker answers',
    load: words('connect', '--window', 64),
    figures: [cpu('CPU per connection'), latency('time until CONNACK', 'p99')],
  }),
} as const satisfies Record<string, Scene>;

export type SceneName = keyof typeof SCENES;
export const SCENE_NAMES = Object.keys(SCENES) as readonly SceneName[];

/** Returns the row at `scale`, or at the largest size whose connections fit into `openFiles`. */
export function rowOf(scene: SceneName, transport: Transport, scale: number, openFiles: number): Row {
  const isSecure = transport !== 'tcp';
  const wanted = Math.round(scale * (isSecure ? PUBLISHERS.secure : PUBLISHERS.plain));
  const publishers = Math.max(PUBLISHERS_MIN, Math.min(wanted, Math.floor((openFiles - SPARE_FILES) / 2)));
  return { name: `${scene}-${transport}`, scene, transport, ...SCENES[scene](publishers, isSecure) };
}
