/* The peak of a broker's anonymous RSS. The kernel does not record it, so a thread samples it every 5 ms. */
#ifndef PEAK_H
#define PEAK_H

#include "options.h"

/* Takes the present memory of these processes as their idle memory, and starts to sample. */
void peak_start(const struct numbers *pids);

/* Stops sampling, and reports the sums over all processes and the largest growth of one. */
void peak_report(void);

#endif
