/** The checks and the lines of the steps that set a new broker up. */

import { ALL_TENANTS, joinLogin } from '../../../common/plugin/login-name.js';
import type { ItemOf, ResultOf } from '../../api/calls.js';

export type Nodes = ResultOf<'GET /api/v1/stats'>['nodes'];
export type RuleList = ItemOf<'GET /api/v1/access-rules'>;
type User = Pick<ItemOf<'GET /api/v1/users'>, 'tenant' | 'name'>;
type Listener = Nodes[number]['listeners'][number];

export interface Check {
  readonly isDone: boolean;
  /** Says what the broker has found. */
  readonly state: string;
}

const IPV4 = /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/;
/** The name goes into shell commands, so it must have no other characters. Its last label is no number. */
const HOST_NAME = /^([a-z\d][a-z\d-]*\.)*(?!\d+$)[a-z\d][a-z\d-]*$/i;

export function isHost(text: string): boolean {
  return IPV4.test(text) || HOST_NAME.test(text);
}

// biome-ignore lint/suspicious/noTemplateCurlyInString: the broker fills this placeholder in
export const DEVICE_RULE = 'allow all devices/${username}/#';

export const TLS_LINES = `auth:
  requireLogins: true
listeners:
  tcp: { host: 127.0.0.1 }
  ws: { host: 127.0.0.1 }
  tls: { enabled: true, certFile: host.pem, keyFile: host.key }`;

const listenersOf = (nodes: Nodes) => nodes.flatMap(({ listeners }) => listeners);
const isLocal = ({ details }: Listener) => /^(127\.|::1$|localhost$)/.test(details?.host ?? 'localhost');
const isOpenWithTls = (listener: Listener) => ['tls', 'wss'].includes(listener.kind) && !isLocal(listener);
const namesOf = (all: readonly Listener[]) => [...new Set(all.map(({ name }) => name))].join(', ');
const done = (state: string): Check => ({ isDone: true, state });
const pending = (state: string): Check => ({ isDone: false, state });

/** The sessions of the broker's own bridges and queues use no listener, and so do not count. */
export function clientsOf(nodes: Nodes): number {
  return listenersOf(nodes).reduce((sum, { details }) => sum + (details?.connections ?? 0), 0);
}

export function userCheck(nodes: Nodes, hasUsers: boolean): Check {
  if (hasUsers) return done('The broker stores users.');
  return listenersOf(nodes).some(({ details }) => details?.logins.some(kind => kind !== 'users'))
    ? done('Another source has the users.')
    : pending('There is no user yet.');
}

const isForAll = ({ topic = '#' }: RuleList['rules'][number]) => /^(\+\/)*#$/.test(topic);

/** Returns the number of a list's rules that can decide. A denial of everything hides those behind it. */
export function reachOf(rules: RuleList['rules']): number {
  const end = rules.findIndex(one => one.permission === 'deny' && one.action === 'all' && isForAll(one));
  return end < 0 ? rules.length : end;
}

/** A rule for all clients gives each its own topics only by a placeholder. Any user may own the client id of a list. */
function givesTopics({ tenant, kind, name, rules }: RuleList, user: User | undefined): boolean {
  const applies =
    !user || ([ALL_TENANTS, user.tenant].includes(tenant) && (kind !== 'user' || name === user.name));
  const isOwn = (topic = '') => kind !== 'all' || topic.includes('${');
  return (
    applies && rules.slice(0, reachOf(rules)).some(one => one.permission === 'allow' && isOwn(one.topic))
  );
}

/** `denying` names the tenants that deny unmatched topics. `lists` has the stored rules, or at least those of `users`. */
export function topicsCheck(
  nodes: Nodes,
  denying: readonly string[],
  lists: readonly RuleList[],
  users: readonly User[],
): Check {
  const sources = listenersOf(nodes).map(({ details }) => details?.rights ?? []);
  if (sources.every(kinds => kinds.some(kind => kind !== 'rules')))
    return done('Another source has the permissions.');
  const opensAll = ({ kind, rules }: RuleList) =>
    kind === 'all' && rules.some(one => one.permission === 'allow' && isForAll(one));
  if (lists.some(opensAll))
    return pending('A rule for all clients allows every topic. Remove it under Users.');
  if (!denying.includes(ALL_TENANTS) && sources.some(kinds => kinds.length === 0))
    return pending(
      `Every user may use every topic${denying.length > 0 ? ', unless its tenant has rules' : ''}.`,
    );
  const lacksTopics = (user?: User) => !lists.some(list => givesTopics(list, user));
  if (lacksTopics()) return pending('No rule gives a device topics of its own.');
  const lacking = users.find(lacksTopics);
  return lacking === undefined
    ? done('Topics that no rule allows are denied.')
    : pending(`No rule gives the user ${joinLogin(lacking.tenant, lacking.name)} topics of its own.`);
}

export function loginAndTlsCheck(nodes: Nodes): Check {
  const anonymous = listenersOf(nodes).filter(({ details }) => details?.anonymous ?? true);
  if (anonymous.length > 0)
    return pending(`These listeners admit clients without a login: ${namesOf(anonymous)}.`);
  const plain = listenersOf(nodes).filter(one => ['tcp', 'ws'].includes(one.kind) && !isLocal(one));
  if (plain.length > 0)
    return pending(`These listeners take passwords from other machines without TLS: ${namesOf(plain)}.`);
  const open = listenersOf(nodes).find(isOpenWithTls);
  if (open === undefined) return pending('No listener serves other machines with TLS.');
  const lacking = nodes.filter(({ listeners }) => listeners.length > 0 && !listeners.some(isOpenWithTls));
  if (lacking.length > 0)
    return pending(`These nodes lack such a listener: ${lacking.map(({ name }) => name).join(', ')}.`);
  return done(`Every listener requires a login, and port ${open.port} serves other machines with TLS.`);
}

/**
 * Devices trust an authority that outlasts the certificate. Running the commands again replaces only `host.pem`.
 * An address is a DNS name too, because Mbed TLS 2 compares no other names.
 */
export function certificateCommands(host: string): string {
  return `test -e ca.pem || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 7300 \\
  -keyout ca.key -out ca.pem -subj /CN=shoalmq-authority -addext keyUsage=critical,keyCertSign
test -e host.key || openssl ecparam -name prime256v1 -genkey -noout -out host.key
openssl req -x509 -CA ca.pem -CAkey ca.key -key host.key -days 365 -out host.pem -subj /CN=shoalmq \\
  -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth \\
  -addext subjectAltName=${IPV4.test(host) ? `IP:${host},` : ''}DNS:${host}`;
}

/** Returns a command with which a client reaches this node, unless the node has no listener for it. */
export function subscribeCommand(nodes: Nodes, host: string): string | undefined {
  const own = listenersOf(nodes.filter(({ isSelf }) => isSelf));
  const listener =
    own.find(one => one.kind === 'tls' && !isLocal(one)) ?? own.find(({ kind }) => kind === 'tcp');
  if (listener === undefined) return undefined;
  const tls = listener.kind === 'tls' ? ' --cafile ca.pem' : '';
  const rest = listener.details?.anonymous ? "-t 'demo/#'" : "-u USER -P PASSWORD -t 'devices/USER/#'";
  const address = isLocal(listener) ? listener.details?.host : host;
  return `mosquitto_sub -h ${address} -p ${listener.port}${tls} ${rest} -v`;
}
