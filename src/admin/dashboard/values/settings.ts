/** The settings of a tenant as the fields of a form. */

import {
  SETTINGS,
  type Section,
  type Settings,
  type SettingValue,
  textOfValue,
  valueOfText,
} from '../../../broker/tenants/settings.js';
import { QUOTA_LABELS } from '../../ops/tenants/quota-labels.js';
import { amountIn, shownAmount } from './amounts.js';

/** The type makes the build fail if a setting has no label. */
export const LABELS: { readonly [One in Section]: Readonly<Record<keyof Settings[One], string>> } = {
  quotas: QUOTA_LABELS,
  limits: {
    packetBytesMax: 'Largest packet',
    willBytesMax: 'Largest will',
    delayedMessagesMax: 'Delayed messages of the tenant',
    delayedBytesMax: 'Size of its delayed messages',
    qosMax: 'Highest QoS',
    clientMessagesPerSecondMax: 'Messages per second (0 is unlimited)',
    clientBytesPerSecondMax: 'Data per second (0 is unlimited)',
    subscriptionsPerSessionMax: 'Subscriptions of a session',
    queueMessagesMax: 'Messages in a queue',
    queueBytesMax: 'Size of a queue',
    queueDropPolicy: 'Message that a full queue drops',
    sessionExpirySecondsMax: 'Longest session expiry',
    keepAliveSecondsMax: 'Longest keep-alive',
    keepAliveSecondsDefault: 'Default keep-alive',
    inflightInboundMax: 'In flight from a client',
    inflightOutboundMax: 'In flight to a client',
    connectionBufferBytesMax: 'Unread output of a connection',
    topicBytesMax: 'Longest topic',
    topicLevelsMax: 'Levels of a topic',
    topicLevelBytesMax: 'Longest topic level',
    topicAliasMax: 'Topic aliases',
    clientIdBytesMax: 'Longest client id',
  },
  features: {
    mqtt31: 'MQTT 3.1',
    mqtt311: 'MQTT 3.1.1',
    mqtt5: 'MQTT 5',
    retain: 'Retain flag',
    wildcards: 'Wildcards',
    sharedSubscriptions: 'Shared subscriptions',
    subscriptionIdentifiers: 'Subscription identifiers',
    delayedMessages: 'Delayed messages',
    copyPerSubscription: 'A copy per subscription',
    deviceHistory: 'Device history',
    queueQos0: 'Queue QoS 0 for absent clients',
    takeoverByOtherUsers: 'Takeover of sessions by other users',
    sparkplugAware: 'Retain Sparkplug births',
    conflatedTopics: 'Topics whose latest message suffices',
  },
};

/** Returns the text of a field, which is empty if the setting is not set. */
export function settingText(key: string, value: SettingValue | undefined): string {
  return typeof value === 'number' ? shownAmount(key, value) : textOfValue(value ?? '');
}

/** Returns the value that the text of a field means, or null if it is empty. @throws FieldError. */
export function parseSetting(section: Section, key: string, text: string): SettingValue | null {
  if (text.trim() === '') return null;
  const domain = SETTINGS[section][key]!;
  if ('choices' in domain) return domain.choices.find(choice => String(choice) === text)!;
  return 'min' in domain ? amountIn(`${section}.${key}`, text, domain) : valueOfText(key, text);
}
