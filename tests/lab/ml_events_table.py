"""What each event does to each kind of work. docs/reference/disruptions.md has the same table."""

RESTARTS = "restarts"
CONTINUES = "continues"
SAVES_LATER = "saves later"
ANSWERS = "answers"
DEGRADES = "loses some requests"
RETURNS = "pauses"

DRAIN = "a drain"
DEAD_NODE = "a dead node"
STORE_DOWN = "the store is down"
GRANT_ENDS = "a grant ends"
REBOOT = "all hosts reboot"
EVENTS = (DRAIN, DEAD_NODE, STORE_DOWN, GRANT_ENDS, REBOOT)

RUN = "a run"
TWO_NODES = "a run on two nodes"
NOTEBOOK = "a notebook"
SWEEP = "a sweep"
SCHEDULE = "a schedule"
ONE_REPLICA = "an endpoint with one replica"
TWO_REPLICAS = "an endpoint with two replicas"
SLEEPING = "a sleeping endpoint"

TABLE = {
    RUN: (RESTARTS, RESTARTS, SAVES_LATER, CONTINUES, RESTARTS),
    TWO_NODES: (RESTARTS, RESTARTS, SAVES_LATER, CONTINUES, RESTARTS),
    NOTEBOOK: (RESTARTS, RESTARTS, SAVES_LATER, CONTINUES, RESTARTS),
    SWEEP: (RESTARTS, RESTARTS, SAVES_LATER, CONTINUES, RESTARTS),
    SCHEDULE: (RESTARTS, RESTARTS, SAVES_LATER, CONTINUES, RESTARTS),
    ONE_REPLICA: (ANSWERS, RETURNS, ANSWERS, ANSWERS, RETURNS),
    TWO_REPLICAS: (ANSWERS, DEGRADES, ANSWERS, ANSWERS, RETURNS),
    SLEEPING: (ANSWERS, RETURNS, ANSWERS, ANSWERS, RETURNS),
}
