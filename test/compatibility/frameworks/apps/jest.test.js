require('./runner-cases.cjs')({ test, expect, timers: jest, ...require('quorate-cluster'), ...require('quorate-cluster/testing') });
