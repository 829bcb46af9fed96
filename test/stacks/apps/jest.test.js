require('./runner-cases.cjs')({ test, expect, timers: jest, ...require('quorate'), ...require('quorate/testing') });
