"""Mutants of the rules that keep a skipped call of ``once_per``, ``run`` or an ``Elector`` from dropping work."""

from simulation.mutants.mutant import Mutant

DECORATION = ("test_parameter_without_a_field_is_refused_at_the_decoration_unless_it_is_ignored",)
CALL = ("test_argument_without_a_field_is_refused_at_the_call_unless_it_is_ignored",)
OTHER_WORK = ("test_other_work_is_refused_only_under_the_same_name_in_the_same_period_and_quorum",)
COPIES = ("test_other_copies_of_a_function_may_do_other_work",)
IN_VAIN = ("test_call_that_has_waited_in_vain_returns_none_only_if_its_own_period_runs",)
HUEY = ("test_periodic_task_of_huey_fails_on_a_standby_only_if_replicas_share_the_store",)

MUTANTS = (
    Mutant("silent drop: a parameter needs no field", "", "Parameters.__init__",
           "is_left_to_call or name in ignored", "True", DECORATION),
    Mutant("silent drop: the self of a method passes as a task", "", "may_take_context",
           'not owner or owner.endswith("<locals>")', "True", DECORATION),
    Mutant("silent drop: arguments are not checked", "", "once_per.decorate.new_caller",
           "parameters.check_call(args, kwargs)", "pass",
           ("test_argument_that_the_name_omits_is_refused_before_the_job_runs",)),
    Mutant("silent drop: any dictionary passes as the context of arq", "", "_is_context_of_arq",
           "and value.keys() >= ARQ_KEYS", "", CALL),
    Mutant("silent drop: any task of Celery passes as the job's own", "", "is_context",
           "and _wraps(value.run, function)", "", ("test_task_of_celery_needs_no_field_only_in_its_own_function",)),
    Mutant("silent drop: two copies of a job are called", "", "CallMemory.__init__",
           "not origin.is_same(period.origin)", "False", OTHER_WORK),
    Mutant("silent drop: other values give the same name", "", "CallMemory.__init__",
           "texts != period.texts", "False", OTHER_WORK),
    Mutant("silent drop: a loop after a reload passes as reloads", "", "CallMemory.__init__",
           "period.origin = origin", "pass", ("test_loop_in_a_reloaded_module_is_refused",)),
    Mutant("silent drop: a loop passes as a reload", "", "Origin._is_reload",
           "or own is theirs", "", COPIES),
    Mutant("silent drop: a second def passes as a reload", "", "Origin._is_reload",
           "not is_same_load or", "True or", COPIES),
    Mutant("silent drop: one that gives up returns None", "", "Caller._give_up",
           "self._is_staged", "True", ("test_call_that_a_paused_or_withdrawn_lease_has_kept_from_running_raises",)),
    Mutant("silent drop: the run of an earlier period counts", "", "Caller._give_up",
           "and record.start_s == start_s", "", IN_VAIN),
    Mutant("silent drop: run takes a field literally", "", "_read_lease",
           'isinstance(ctx.params.get("period"), str)', "False",
           ("test_field_in_the_name_of_a_job_is_refused",)),
    Mutant("silent drop: a standby drops a task", "", "Elector.only.refuse_if_delivered",
           "task_queues.is_delivered(wrapper, args)", "False", ("test_task_of_celery_fails_on_a_standby",)),
    Mutant("silent drop: a standby drops a periodic task of a shared store", "", "_is_own_tick",
           "*LOCAL_STORES", '"builtins.object"', HUEY),
)  # fmt: skip
