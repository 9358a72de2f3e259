/** A job queue can keep the order of the jobs with the same publisher, or with the same topic. That is then their *key*. */
export const JOB_ORDERS = ['none', 'publisher', 'topic'] as const;
export type JobOrder = (typeof JOB_ORDERS)[number];
