/** Declares the keys under `cluster`, `rpc` and `services` (schema.ts). */
import { z } from 'zod';
import { TIMINGS } from '../../common/base/timings.js';
import { address, countOrAuto, file, flag, port, secret, text, whole } from './values.js';

export const groupNames = z
  .array(z.string().regex(/^[a-z0-9_-]{1,32}$/))
  .max(16)
  .default([]);

export const cluster = z.strictObject({
  enabled: z
    .union([z.literal('auto'), z.boolean()])
    .default('auto')
    .describe(
      'whether the node joins a cluster; auto means true if one of the keys "seeds", "key", keyFile, "host", "port" or "advertise" is set in this section',
    ),
  env: z
    .string()
    .regex(/^[\w.-]{1,64}$/)
    .default('default')
    .describe('name of the cluster; a node with a different name cannot join'),
  host: address
    .default('127.0.0.1')
    .describe(
      'address to bind for UDP and TCP; any address other than loopback requires the cluster secret (cluster.keyFile or cluster.key)',
    ),
  port: whole(4800, 1, 65_535, 'port to listen on, for both UDP and TCP'),
  advertise: text
    .optional()
    .describe(
      'address at which the other nodes reach this node, as "host" or "host:port"; by default the node detects it',
    ),
  seeds: z
    .array(text)
    .max(256)
    .default([])
    .describe(
      'nodes to contact in order to join the cluster; each entry is "host:port", a DNS name (all its addresses are used), or an SRV name (beginning with "_")',
    ),
  bootstrapExpect: countOrAuto(
    'number of nodes that store data and must find each other before they create a new cluster. auto is a majority of cluster.seeds, and never lets a node create one alone, or if the only seed is a DNS name. A node that already has data ignores this key',
  ),
  keyFile: file(
    'file with the secret with which all nodes encrypt and authenticate their gossip; it is read again when it changes. For a rotation, a secret on its second line is accepted too',
  ),
  previousKeyFile: file('file with a second secret that is also accepted, for use during a key rotation'),
  key: secret(text)
    .optional()
    .describe('the cluster secret as text; prefer cluster.keyFile, or set this key through the environment'),
  previousKey: secret(text).optional().describe('a second secret that is also accepted, as text'),
  insecure: flag(
    false,
    'let anybody who can reach the port join the cluster; this is required to connect to other machines without a cluster secret',
  ),
  tls: z
    .strictObject({
      certFile: file(
        "PEM file with this node's certificate chain; if it is set, nodes connect to each other over TLS",
      ),
      keyFile: file('PEM file with the private key of certFile'),
      caFile: file(
        "PEM file with the cluster's certificate authority; both sides must present a certificate that it signed",
      ),
    })
    .prefault({}),
  probeIntervalMs: whole(
    TIMINGS.probeIntervalMs,
    100,
    60_000,
    'time between two probes of the failure detector; with a longer interval, failed nodes are detected later',
  ),
  probeTimeoutMs: whole(
    TIMINGS.probeTimeoutMs,
    20,
    30_000,
    'time that this node waits for the answer to a probe of the failure detector, before it asks other nodes to probe too',
  ),
  disconnectUnserved: flag(
    true,
    'disconnect the QoS 1 and 2 clients that this node cannot serve, or that have missed messages, because of a network partition or a broken link, so that they can reconnect elsewhere',
  ),
  seedRetryMsMax: whole(
    30_000,
    100,
    600_000,
    'longest delay between two attempts to join through a seed node that does not answer',
  ),
});

export const rpc = z.strictObject({
  host: address
    .default('auto')
    .describe(
      'address to bind; auto uses cluster.host; any address other than loopback requires TLS with rpc.tls.caFile',
    ),
  port: port(4801),
  groups: groupNames.describe(
    'labels for this node, which "shoalmq services" shows. They route no request and place no data, unlike storage.groups',
  ),
  tls: z
    .strictObject({
      certFile: file(
        'PEM file with the certificate chain of this node; if no key of "rpc.tls" is set, "cluster.tls" is used',
      ),
      keyFile: file('PEM file with the private key of certFile'),
      caFile: file(
        "PEM file with the cluster's certificate authority; both sides must present a certificate that it signed",
      ),
    })
    .prefault({}),
});

const module = (meaning: string) => z.strictObject({ enabled: flag(true, meaning) }).prefault({});

/** The modules that a node runs. All are on by default, and a node in a cluster may leave some to other nodes. */
export const services = z.strictObject({
  mqtt: module(
    'serve MQTT clients; with false, this node opens no listener, and leaves the clients to the other nodes of the cluster',
  ),
  inbox: module(
    'store persistent sessions; with false, this node relies on other nodes of the cluster to store them',
  ),
  retain: module(
    'store retained messages; with false, this node relies on other nodes of the cluster to store them',
  ),
  api: module(
    'serve the administration port if admin.enabled is true; with false, this node never serves it',
  ),
});
